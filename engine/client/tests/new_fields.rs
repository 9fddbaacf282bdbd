//! A command or query whose type has gained a field, while the version without that field is in force.

use std::collections::{HashMap, HashSet};
use std::marker::PhantomData;

use ringraft_client::*;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// Version `V` of a machine that returns its commands and queries of the type `C`. Version 1 had the type
/// `O`.
struct Echo<C, O, const V: u32>(PhantomData<fn() -> (C, O)>);

impl<C, O, const V: u32> Machine for Echo<C, O, V>
where
    C: Serialize + DeserializeOwned + 'static,
    O: DeserializeOwned + Into<C> + 'static,
{
    const NAME: &'static str = "echo";
    const VERSION: u32 = V;
    type Command = C;
    type Reply = C;
    type Query = C;
    type Answer = C;

    fn older(version: u32) -> Option<Older<C>> {
        (version == 1).then(Older::of::<O>)
    }

    fn apply(&self, _: &Entry, command: C, _: &mut Tx<'_>) -> Result<C, NotYet> {
        Ok(command)
    }

    fn query(&self, query: C, _: &View<'_>) -> Result<C, NotYet> {
        Ok(query)
    }
}

/// serde reads a tagged enum through a buffer, and so never tells the format that it skips a field.
#[derive(Serialize, Deserialize)]
#[serde(tag = "type")]
enum OldOrder {
    Ship { counts: HashMap<String, u8>, tags: HashSet<String> },
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type")]
enum NewOrder {
    Ship {
        tags: HashSet<String>,
        counts: HashMap<String, u8>,
        #[serde(default = "usual_days")]
        days: u8,
    },
}

fn usual_days() -> u8 {
    3
}

impl From<OldOrder> for NewOrder {
    fn from(OldOrder::Ship { counts, tags }: OldOrder) -> NewOrder {
        NewOrder::Ship { tags, counts, days: usual_days() }
    }
}

#[test]
fn a_new_field_passes_at_its_default_and_is_refused_otherwise_until_its_version_is_in_force() {
    type Second = Echo<NewOrder, OldOrder, 2>;
    let ship = |days| {
        let counts =
            HashMap::<String, u8>::from_iter((0..20).map(|count| (format!("article {count}"), count)));
        NewOrder::Ship { tags: counts.keys().cloned().collect(), counts, days }
    };
    let older = Test::new(Echo::<OldOrder, OldOrder, 1>(PhantomData));
    let updated = Test::<Second>::replay(Echo(PhantomData), &older.log()).unwrap();
    for leader in [older.group(), updated.group()].map(Handle::<Second>::new) {
        assert_eq!(leader.propose_blocking(&ship(3)), Ok(ship(3)));
        for days in [0, 1] {
            assert_eq!(leader.propose_blocking(&ship(days)), Err(ProposeError::NotKnown));
        }
    }
    updated.raise_version();
    assert_eq!([0, 3].map(|days| updated.apply(&ship(days))), [0, 3].map(ship));
}

#[derive(Serialize, Deserialize)]
struct OldSearch {
    word: String,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct NewSearch {
    word: String,
    limit: Option<u32>,
    is_exact: bool,
    skipped: Vec<String>,
}

#[test]
fn a_value_in_an_unknown_field_is_refused_also_in_a_query_and_without_a_new_version() {
    let test = Test::new(Echo::<OldSearch, OldSearch, 1>(PhantomData));
    let handle = Handle::<Echo<NewSearch, NewSearch, 1>>::new(test.group());
    let plain = || NewSearch { word: "word".into(), ..NewSearch::default() };
    assert_eq!(
        (handle.propose_blocking(&plain()), handle.query_blocking(&plain())),
        (Ok(plain()), Ok(plain()))
    );
    for search in [
        NewSearch { limit: Some(5), ..plain() },
        NewSearch { is_exact: true, ..plain() },
        NewSearch { skipped: vec![String::new()], ..plain() },
    ] {
        assert_eq!(handle.propose_blocking(&search), Err(ProposeError::NotKnown));
        assert!(matches!(handle.query_blocking(&search), Err(QueryError::NotKnown(_))));
    }
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "type")]
enum Tagged<T> {
    Search(T),
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Untagged<T> {
    Number(u8),
    Search(T),
}

#[derive(Serialize, Deserialize)]
struct Flattened<T> {
    #[serde(flatten)]
    search: T,
}

/// Whether a leader whose type is `L` takes a value as a command, and as a query.
fn takes<L, S>(sent: S) -> [bool; 2]
where
    L: Serialize + DeserializeOwned + 'static,
    S: Serialize + DeserializeOwned + 'static,
{
    let test = Test::new(Echo::<L, L, 1>(PhantomData));
    let handle = Handle::<Echo<S, S, 1>>::new(test.group());
    let is_refused = matches!(handle.query_blocking(&sent), Err(QueryError::NotKnown(_)));
    [handle.propose_blocking(&sent).err() != Some(ProposeError::NotKnown), !is_refused]
}

#[test]
fn an_unknown_field_is_found_within_tagged_untagged_and_flattened_types() {
    for limit in [None, Some(5)] {
        let search = || NewSearch { word: "word".into(), limit, ..NewSearch::default() };
        let list = vec![Tagged::Search(NewSearch::default()), Tagged::Search(search())];
        let taken = [
            takes::<Tagged<OldSearch>, _>(Tagged::Search(search())),
            takes::<Untagged<OldSearch>, _>(Untagged::Search(search())),
            takes::<Flattened<OldSearch>, _>(Flattened { search: search() }),
            takes::<Vec<Tagged<OldSearch>>, _>(list),
        ];
        assert_eq!(taken, [[limit.is_none(); 2]; 4]);
    }
}

/// A struct with a tag writes that, and never reads it.
#[derive(Serialize, Deserialize)]
#[serde(tag = "kind")]
struct RenamedSearch {
    #[serde(alias = "word")]
    text: String,
    #[serde(skip_serializing)]
    #[expect(dead_code, reason = "it is only decoded")]
    limit: Option<u32>,
    #[serde(default)]
    skipped: HashSet<String>,
}

#[test]
fn a_field_that_is_read_under_an_alias_or_written_otherwise_is_not_taken_for_dropped() {
    for is_exact in [false, true] {
        let skipped = Vec::from_iter((0..20).map(|number: u8| number.to_string()));
        let search = NewSearch { word: "word".into(), limit: Some(5), is_exact, skipped };
        assert_eq!(takes::<Tagged<RenamedSearch>, _>(Tagged::Search(search)), [!is_exact; 2]);
    }
    let own = RenamedSearch { text: "word".into(), limit: None, skipped: HashSet::new() };
    assert_eq!(takes::<RenamedSearch, _>(own), [true; 2]);
}

#[test]
fn a_new_field_is_not_dropped_if_the_version_has_risen_by_more_than_one() {
    let older = Test::new(Echo::<OldOrder, OldOrder, 1>(PhantomData));
    let updated = Test::replay(Echo::<NewOrder, OldOrder, 3>(PhantomData), &older.log()).unwrap();
    let ship = |days| NewOrder::Ship { tags: HashSet::new(), counts: HashMap::new(), days };
    let replies = [3, 0, 1].map(|days| updated.handle().propose_blocking(&ship(days)));
    assert_eq!(replies, [Ok(ship(3)), Err(ProposeError::NotKnown), Err(ProposeError::NotKnown)]);
}
