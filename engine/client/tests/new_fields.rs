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
