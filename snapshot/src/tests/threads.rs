//! What threads share: the files of a checkpoint, and the states of their blocks.

#[path = "../file/block_states.rs"]
#[expect(clippy::duplicate_mod, reason = "here it has the model checker's locks and atomics")]
mod block_states;

use std::sync::Arc;
use std::thread;

use loom::sync;

use self::block_states::BlockStates;
use super::group::{Group, key};
use crate::Encoding;
use testkit::disk::block_on;

const KEYS: u32 = 3000;

#[test]
fn the_counts_of_a_cache_hold_in_every_interleaving() {
    loom::model(|| {
        let (blocks, block) = (Arc::new(BlockStates::new(1)), || Some(Arc::from(*b"raw")));
        blocks.set(0, 10, block());
        assert!(!blocks.pass(0, 10));
        blocks.begin_period(true);
        let readers = [false, true].map(|loads| {
            let blocks = Arc::clone(&blocks);
            loom::thread::spawn(move || {
                // The thread that loads finds that the system has taken a page back.
                let has_pages = || !loads || (blocks.evict(0, 10), false).1;
                if !blocks.use_block(0, has_pages) && loads {
                    blocks.set(0, 10, block());
                }
            })
        });
        (0..2).for_each(|_| _ = blocks.pass(0, 10));
        readers.into_iter().for_each(|reader| reader.join().unwrap());
        let found = (blocks.missing(), blocks.bytes(), blocks.decompressed(0), blocks.next_missing(0));
        assert_eq!(found, if blocks.has(0) { (0, 10, block(), None) } else { (1, 0, None, Some(0)) });
    });
}

#[test]
fn threads_read_a_checkpoint_while_its_shard_evicts_and_replaces_it() {
    for encoding in [Encoding::Raw, Encoding::Zstd] {
        let mut group = Group::new(0, 200_000);
        let write = |group: &mut Group, times| {
            (0..KEYS).map(key).for_each(|key| group.store.put(&key, (&key.repeat(times), b""), |_| ()));
            group.flush();
        };
        group.write_as(encoding);
        write(&mut group, 20);
        let (version, old) = (group.restart(false).unwrap().version(), group.manifest().runs[0][0].name);
        // The readers end when this is dropped, also by a panic.
        let running = Arc::new(());
        let readers = [1, 2].map(|seed| {
            let (version, running, mut random) =
                (Arc::clone(&version), Arc::downgrade(&running), fastrand::Rng::with_seed(seed));
            thread::spawn(move || {
                while running.strong_count() > 0 {
                    let (files, key) = (Arc::clone(&version).reader(), key(random.u32(..KEYS)));
                    assert_eq!(files.get(&key), Some(&key.repeat(20)[..]));
                }
                assert_eq!(version.reader().entries_from(b"").count(), KEYS as usize);
            })
        });
        drop(version);
        for number in 0..300 {
            assert_eq!(
                group.serve(|store| Ok(store.get(&key(number * 97 % KEYS))?.map(<[u8]>::len))).0,
                Some(200)
            );
            group.store.release_blocks();
        }
        write(&mut group, 1);
        group.compact(u64::MAX).unwrap();
        assert!(group.loader.folder.has(old));
        drop(running);
        readers.into_iter().for_each(|reader| reader.join().unwrap());
        block_on(group.loader.collect()).unwrap();
        assert!(!group.loader.folder.has(old));
    }
}
