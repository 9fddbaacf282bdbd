//! A row of the table of commands, which says all about one command, and the lookup of rows.

use net::level::Level;

use super::plan::{Ask, Plan};
use super::view::ClusterView;
use crate::base::args::is;
use crate::base::errors::Stop;
use crate::entry::command::Command;
use crate::exec::operation::{Decide, InScript, NoOp, Operation, Work};
use crate::exec::waiting::Blocks;
use crate::exec::work::Job;
use crate::spec::{ByArgs, Cost, Flag, Flags, Keys, Mark, Registry, Spec, Touches};

/// What a node does with a command of its client.
pub type Front = for<'a, 's> fn(Ask<'a, 's>) -> Plan<'a>;

/// The command in the form of release 0.1, which is the shortest. `None`: these arguments have no such form.
pub type Plain = for<'a> fn(&'a [&'a [u8]]) -> Option<Command<'a>>;

/// What happens to a command that arrives after MULTI.
#[derive(Clone, Copy, Debug)]
pub(crate) enum InMulti {
    Queued,
    AtOnce,
    /// It carries out the queued commands.
    Executes,
    /// It gets this error, and the transaction goes on.
    Refused(&'static str),
}

/// A command or subcommand. It dereferences to its [`Operation`], and that to its [`Spec`].
#[derive(Clone, Copy, Debug)]
pub struct Row {
    pub(crate) operation: Operation,
    /// Its subcommands.
    pub subcommands: &'static [Row],
    /// What a node does with it.
    pub front: Front,
    /// Its form of release 0.1.
    pub plain: Option<Plain>,
    pub(crate) in_multi: InMulti,
}

impl std::ops::Deref for Row {
    type Target = Operation;

    #[inline]
    fn deref(&self) -> &Operation {
        &self.operation
    }
}

/// Defines methods that return the row with some fields replaced.
macro_rules! setters {
    ($($(#[$doc:meta])* $vis:vis $name:ident($($arg:ident: $type:ty),*) => $($($field:ident).+ = $value:expr),+;)*) => {
        $($(#[$doc])* $vis const fn $name(mut self, $($arg: $type),*) -> Row {
            $(self.$($field).+ = $value;)+
            self
        })*
    };
}

impl Row {
    /// A command that a node carries out by `front`.
    pub const fn new(name: &'static str, arity: i8, front: Front) -> Row {
        let spec = Spec::new(name, arity);
        let operation =
            Operation { spec, work: None, blocks: None, no_op: None, decide: None, in_script: None };
        Row { operation, subcommands: &[], front, plain: None, in_multi: InMulti::Queued }
    }

    /// A subcommand, with its full name.
    pub const fn sub(name: &'static str, full_name: &'static str, arity: i8, front: Front) -> Row {
        Row::new(name, arity, front).full_name(full_name)
    }

    setters! {
        full_name(full_name: &'static str) => operation.spec.full_name = full_name;
        /// With these flags, separated by spaces and in Redis's order.
        pub flags(flags: &'static str) => operation.spec.flags = Flags::of(flags);
        /// With keys, and what it does to them.
        pub keys(keys: Keys, flags: &'static str) => operation.spec.keys = keys, operation.spec.key_flags = flags;
        /// With its keys at other places.
        pub on(keys: Keys) => operation.spec.keys = keys;
        /// With these categories and tips.
        pub hints(categories: &'static str, tips: &'static str) =>
            operation.spec.categories = categories, operation.spec.tips = tips;
        /// With these tips.
        pub tips(tips: &'static str) => operation.spec.tips = tips;
        /// In this group of the documentation, and these categories.
        pub family(group: &'static str, categories: &'static str) =>
            operation.spec.group = group, operation.spec.categories = categories;
        /// With its documentation.
        pub about(group: &'static str, since: &'static str, summary: &'static str) =>
            operation.spec.group = group, operation.spec.since = since, operation.spec.summary = summary;
        /// With the first version of Redis that had it, and its summary.
        pub since(since: &'static str, summary: &'static str) =>
            operation.spec.since = since, operation.spec.summary = summary;
        /// With these subcommands.
        pub with(subcommands: &'static [Row]) => subcommands = subcommands;
        /// With the feature level of the release that brings it.
        pub level(level: u16) => operation.spec.level = Level(level);
        /// With its number in logs, its cost, and what a group does.
        pub(crate) work(number: u16, cost: Cost, work: Work) =>
            operation.work = Some((number, work)), operation.spec.cost = cost;
        /// With its number, and the function by which its group's leader [decides](crate::Decider) it.
        pub(crate) decided(number: u16, decide: Decide) =>
            operation.work = Some((number, undecided)), operation.decide = Some(decide);
        /// With its form of release 0.1.
        pub plain(plain: Plain) => plain = Some(plain);
        /// With what it waits for. Its work answers a null where it would block.
        pub blocks(blocks: Blocks) => operation.blocks = Some(blocks);
        /// With the test for the cases in which it changes nothing.
        pub no_op(no_op: NoOp) => operation.no_op = Some(no_op);
        /// With a field or member as its second argument.
        pub on_field() => operation.spec.field_at = Some(0);
        /// It looks up the member behind a score.
        pub on_scored_member() => operation.spec.field_at = Some(1);
        /// With a reply that is always a status, a number or an error.
        pub(crate) short() => operation.spec.has_short_reply = |_| true;
        // Each of these sets a field that is described where it is declared.
        pub(crate) on_field_at(place: usize) => operation.spec.field_at = Some(place);
        pub(crate) brief_up_to(args: usize) => operation.spec.brief_args_max = args;
        pub(crate) short_if(test: ByArgs<bool>) => operation.spec.has_short_reply = test;
        pub(crate) reading_twin(number: u16) => operation.spec.reading_twin = Some(number);
        pub(crate) overwrites(test: ByArgs<bool>) => operation.spec.overwrites = Some(test);
        pub(crate) other_database(find: ByArgs<Option<u8>>) => operation.spec.other_database = Some(find);
        pub(crate) narrower_key_flags(find: ByArgs<Option<&'static str>>) => operation.spec.narrower_key_flags = find;
        pub(crate) touches(touches: Touches) => operation.spec.touches = touches;
        /// Logs hide the given number of arguments behind each of these words.
        pub secrets(secrets: &'static [(&'static str, usize)]) => operation.spec.secrets = secrets;
        pub(crate) in_script(answer: InScript) => operation.in_script = Some(answer);
        pub(crate) in_multi(in_multi: InMulti) => in_multi = in_multi;
    }

    /// With one more mark.
    pub(crate) const fn mark(mut self, mark: Mark) -> Row {
        self.operation.spec.marks |= 1 << mark as u8;
        self
    }

    /// Marks a command that only the tools of operators send.
    pub const fn for_tools(self) -> Row {
        self.mark(Mark::ForTools)
    }

    /// Demands the right to read all keys, for a command that copies them out of the cluster.
    pub const fn on_all_keys(self) -> Row {
        self.touches(Touches::AllKeys)
    }

    /// Whether it is [for tools](Row::for_tools).
    pub fn is_for_tools(&self) -> bool {
        self.is(Mark::ForTools)
    }

    /// Whether it carries out the queued commands of a transaction.
    #[inline]
    pub(crate) fn is_exec(&self) -> bool {
        matches!(self.in_multi, InMulti::Executes)
    }

    /// The subcommand that these arguments name, or else itself.
    pub fn called(&'static self, args: &[&[u8]]) -> &'static Row {
        args.get(1).and_then(|name| self.subcommand(name)).unwrap_or(self)
    }

    /// The subcommand of a name in any case.
    pub fn subcommand(&self, name: &[u8]) -> Option<&'static Row> {
        self.subcommands.iter().find(|sub| sub.name.as_bytes().eq_ignore_ascii_case(name))
    }
}

/// The work of a command that has reached a replica without a leader's decision.
fn undecided(job: &mut Job<'_>) -> Result<(), Stop> {
    job.read()?;
    Err("ERR only the leader of the group carries this out".into())
}

/// The lookup of rows in the [`Registry`].
pub(crate) trait Rows {
    fn rows() -> &'static [Row];
    fn row(name: &[u8]) -> Option<&'static Row>;
}

/// All commands: those of the table, and those that the server brings.
pub fn all(view: &dyn ClusterView) -> impl Iterator<Item = &'static Row> + Clone {
    Registry::rows().iter().chain(view.own_commands())
}

/// The command of a name in any case.
#[inline]
pub fn find(name: &[u8]) -> Option<&'static Row> {
    Registry::row(name)
}

/// Like [`find`], and also among the commands that the server brings.
#[inline]
pub fn find_in(view: &dyn ClusterView, name: &[u8]) -> Option<&'static Row> {
    find(name).or_else(|| view.own_commands().iter().find(|row| is(name, row.name)))
}

/// Whether the reply to a request is always a status, a number or an error. That holds for some reads too.
pub fn has_short_reply(row: &Row, args: &[&[u8]]) -> bool {
    (row.has_short_reply)(args)
}

/// What is known of a command's reply before it is planned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplyClass {
    /// It is a status, a number or an error.
    Short,
    /// The command is a read, and can be repeated.
    Read,
    /// It may hold values, and the command may change something.
    Other,
}

impl ReplyClass {
    /// The class of a request, from its name and arguments.
    #[inline]
    pub fn of(args: &[&[u8]]) -> ReplyClass {
        args.first()
            .and_then(|name| find(name))
            .map_or(ReplyClass::Other, |row| ReplyClass::of_row(row, args))
    }

    /// The same for a request whose row is known.
    #[inline]
    pub fn of_row(row: &Row, args: &[&[u8]]) -> ReplyClass {
        match () {
            () if row.has(Flag::ReadOnly) && !row.is_decided() => ReplyClass::Read,
            () if (row.has_short_reply)(args) => ReplyClass::Short,
            () => ReplyClass::Other,
        }
    }
}
