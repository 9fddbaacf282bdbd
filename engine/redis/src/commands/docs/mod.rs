//! COMMAND: what clients can learn about commands, and the HELP of every command with subcommands.

mod arguments;

use net::resp::{Proto, reply};

use crate::base::answer::field;
use crate::base::glob;
use crate::front::plan::{Ask, Plan, refuse, syntax_error};
use crate::front::table::{Front, Row, all, find};
use crate::front::view::ClusterView;
use crate::spec::{Flag, Keys, Movable};

const fn row(full_name: &'static str, arity: i8, front: Front) -> Row {
    super::sub(full_name, arity, "loading stale", front).hints("@connection", "nondeterministic_output_order")
}

pub(super) const ROWS: &[Row] = &[Row::new("command", -1, describe_all)
    .flags("loading stale")
    .hints("@connection", "nondeterministic_output_order")
    .about("server", "2.8.13", "Describes all commands")
    .with(&[
        row("command|count", 2, |ask| {
            reply::integer(ask.out, i64::try_from(all(ask.view).count()).expect("a short table"));
            Plan::Done
        })
        .hints("@connection", "")
        .since("2.8.13", "How many commands there are"),
        row("command|docs", -2, |ask| {
            docs(&ask.args[2..], ask.view, ask.session.proto, ask.out);
            Plan::Done
        })
        .since("7.0.0", "What commands are for"),
        row("command|getkeys", -3, |ask| get_keys(ask, false))
            .hints("@connection", "")
            .since("2.8.13", "The keys in a command"),
        row("command|getkeysandflags", -3, |ask| get_keys(ask, true))
            .tips("")
            .since("7.0.0", "The keys in a command, and what it does to each"),
        row("command|help", 2, help).hints("@connection", "").since("5.0.0", "Lists the subcommands"),
        row("command|info", -2, |ask| {
            if ask.args.len() == 2 {
                return describe_all(ask);
            }
            reply::array_header(ask.out, ask.args.len() - 2);
            for name in &ask.args[2..] {
                match named(name, ask.view.own_commands()) {
                    Some(row) => describe(row, ask.session.proto, ask.out),
                    None => reply::null(ask.out, ask.session.proto),
                }
            }
            Plan::Done
        })
        .since("2.8.13", "Describes some commands"),
        row("command|list", -2, |ask| list(&ask.args[2..], ask.view, ask.out))
            .since("7.0.0", "The names of commands"),
    ])];

/// The command `get`, or the subcommand `client|id`.
pub(super) fn named(name: &[u8], own: &'static [Row]) -> Option<&'static Row> {
    let known = |name| {
        crate::front::table::find(name)
            .or_else(|| own.iter().find(|row| crate::base::args::is(name, row.name)))
    };
    match name.iter().position(|&byte| byte == b'|') {
        None => known(name),
        Some(at) => known(&name[..at])?.subcommand(&name[at + 1..]),
    }
}

fn describe_all<'a>(ask: Ask<'a, '_>) -> Plan<'a> {
    reply::array_header(ask.out, all(ask.view).count());
    all(ask.view).for_each(|row| describe(row, ask.session.proto, ask.out));
    Plan::Done
}

/// All ten fields: some clients die of fewer.
fn describe(row: &Row, proto: Proto, out: &mut Vec<u8>) {
    reply::array_header(out, 10);
    reply::bulk(out, row.full_name.as_bytes());
    reply::integer(out, row.arity.into());
    words(row.flags.words(), proto, out);
    let Keys { first, last, step, .. } = row.keys;
    for position in [first, last, step] {
        reply::integer(out, position.into());
    }
    let categories = row.all_categories().collect::<Vec<_>>().join(" ");
    words(categories.split_whitespace(), proto, out);
    reply::set_header(out, row.tips.split_whitespace().count(), proto);
    row.tips.split_whitespace().for_each(|tip| reply::bulk(out, tip.as_bytes()));
    key_specs(row, proto, out);
    reply::set_header(out, row.subcommands.len(), proto);
    row.subcommands.iter().for_each(|sub| describe(sub, proto, out));
}

fn words<'w>(words: impl Iterator<Item = &'w str> + Clone, proto: Proto, out: &mut Vec<u8>) {
    reply::set_header(out, words.clone().count(), proto);
    for word in words {
        reply::simple(out, word);
    }
}

/// One for each of the row's key flags: the first key if it is used in another way than the rest, the rest, the movable ones.
fn key_specs(row: &Row, proto: Proto, out: &mut Vec<u8>) {
    let Keys { first, last, step, movable, .. } = row.keys;
    let all: Vec<&str> = row.key_flags.split_terminator("; ").collect();
    let fixed = all.len() - movable.len();
    let range = |last, step, limit| ("range", vec![("lastkey", last), ("keystep", step), ("limit", limit)]);
    let index = |at| ("index", vec![("index", at)]);
    reply::set_header(out, all.len(), proto);
    for ((number, flags), first) in all.iter().enumerate().zip(first..) {
        let (word, begin, find) = match number.checked_sub(fixed).map(|at| movable[at]) {
            None if number + 1 < fixed => (None, index(first), range(0, step, 0)),
            None => (None, index(first), range(if last < 0 { last } else { last - first }, step, 0)),
            Some(Movable::Counted(at, step)) => {
                (None, index(at), ("keynum", vec![("keynumidx", 0), ("firstkey", 1), ("keystep", step)]))
            }
            Some(Movable::Keyword { word, from, last, limit }) => {
                (Some(word), ("keyword", vec![("startfrom", from)]), range(last, 1, limit))
            }
            Some(Movable::Unknown) => (None, ("unknown", Vec::new()), ("unknown", Vec::new())),
        };
        reply::map_header(out, 3, proto);
        words(flags.split_whitespace(), proto, field(out, "flags"));
        for (name, word, (kind, numbers)) in [("begin_search", word, begin), ("find_keys", None, find)] {
            reply::map_header(field(out, name), 2, proto);
            reply::bulk(field(out, "type"), kind.as_bytes());
            reply::map_header(field(out, "spec"), numbers.len() + usize::from(word.is_some()), proto);
            word.into_iter().for_each(|word| reply::bulk(field(out, "keyword"), word.as_bytes()));
            numbers.into_iter().for_each(|(name, number)| reply::integer(field(out, name), number.into()));
        }
    }
}

fn docs(names: &[&[u8]], view: &dyn ClusterView, proto: Proto, out: &mut Vec<u8>) {
    let found: Vec<&Row> = match names {
        [] => all(view).collect(),
        names => names.iter().filter_map(|name| named(name, view.own_commands())).collect(),
    };
    reply::map_header(out, found.len(), proto);
    found.iter().for_each(|row| document(row, proto, out));
}

fn document(row: &Row, proto: Proto, out: &mut Vec<u8>) {
    let container = row.full_name.split('|').next().and_then(|name| find(name.as_bytes()));
    let group = container.map_or("server", |container| container.group);
    reply::bulk(out, row.full_name.as_bytes());
    let fields = [("summary", row.summary), ("since", row.since), ("group", group)];
    let arguments = arguments::of(row.full_name);
    let known = fields.iter().filter(|(_, text)| !text.is_empty());
    reply::map_header(
        out,
        known.clone().count() + usize::from(arguments.is_some()) + usize::from(!row.subcommands.is_empty()),
        proto,
    );
    for (field, text) in known {
        reply::bulk(out, field.as_bytes());
        reply::bulk(out, text.as_bytes());
    }
    if let Some(mut words) = arguments {
        arguments::write(&mut words, proto, field(out, "arguments"));
    }
    if !row.subcommands.is_empty() {
        reply::bulk(out, b"subcommands");
        reply::map_header(out, row.subcommands.len(), proto);
        row.subcommands.iter().for_each(|sub| document(sub, proto, out));
    }
}

fn list<'a>(args: &[&[u8]], view: &dyn ClusterView, out: &mut Vec<u8>) -> Plan<'a> {
    let wanted: Box<dyn Fn(&Row) -> bool> = match *args {
        [] => Box::new(|_| true),
        [filter, by, what] if filter.eq_ignore_ascii_case(b"FILTERBY") => {
            let what = what.to_ascii_lowercase();
            match &*by.to_ascii_lowercase() {
                b"pattern" => Box::new(move |row| glob::matches(&what, row.full_name.as_bytes())),
                b"aclcat" => Box::new(move |row| {
                    row.all_categories().any(|category| category.as_bytes()[1..] == *what)
                }),
                b"module" => Box::new(|_| false),
                _ => return syntax_error(out),
            }
        }
        _ => return syntax_error(out),
    };
    let found: Vec<&Row> = all(view)
        .flat_map(|row| std::iter::once(row).chain(row.subcommands))
        .filter(|row| wanted(row))
        .collect();
    reply::array_header(out, found.len());
    found.iter().for_each(|row| reply::bulk(out, row.full_name.as_bytes()));
    Plan::Done
}

fn get_keys<'a>(ask: Ask<'a, '_>, with_flags: bool) -> Plan<'a> {
    let (command, out) = (&ask.args[2..], ask.out);
    let Some(row) = find(command[0]).map(|row| row.called(command)) else {
        return refuse(out, format_args!("ERR Invalid command specified"));
    };
    if row.keys.is_none() || row.key_flags == "not_key" {
        return refuse(out, format_args!("ERR The command has no key arguments"));
    }
    if !row.takes(command.len()) {
        return refuse(out, format_args!("ERR Invalid number of arguments specified for command"));
    }
    let keys: Vec<_> = row.keys_and_flags(command).collect();
    if keys.is_empty() && !row.has(Flag::NoMandatoryKeys) {
        return refuse(out, format_args!("ERR Invalid arguments specified for command"));
    }
    reply::array_header(out, keys.len());
    for (key, flags) in keys {
        if with_flags {
            reply::array_header(out, 2);
        }
        reply::bulk(out, key);
        if with_flags {
            words(flags.split_whitespace(), ask.session.proto, out);
        }
    }
    Plan::Done
}

/// The HELP of a command with subcommands.
pub fn help<'a>(ask: Ask<'a, '_>) -> Plan<'a> {
    let container =
        named(ask.args[0], ask.view.own_commands()).expect("HELP was found as one of its subcommands");
    let out = ask.out;
    let upper = container.name.to_ascii_uppercase();
    reply::array_header(out, 1 + 2 * container.subcommands.len());
    reply::simple(out, &format!("{upper} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:"));
    for sub in container.subcommands {
        reply::simple(out, &sub.name.to_ascii_uppercase());
        reply::simple(out, &format!("    {}.", sub.summary));
    }
    Plan::Done
}
