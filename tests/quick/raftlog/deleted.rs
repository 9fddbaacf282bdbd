//! Segment files that another program deletes.

use std::pin::pin;
use std::task::{Context, Waker};

use testkit::disk::block_on;

use super::harness::Life;

#[test]
fn files_that_go_during_the_copying_are_put_back_too() {
    for deletes_the_copy in [false, true] {
        let mut life = Life::first(1);
        while life.log.live_files().count() < 3 {
            life.append_next(0, 1, 2000);
            life.quiesce();
        }
        let files = Vec::from_iter(life.log.live_files().cloned());
        life.disk.take_away(&files[0]);
        life.disk.hold(true);
        {
            let mut copying = pin!(life.log.put_back_deleted(&life.disk));
            assert!(copying.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
            files[1..].iter().for_each(|file| life.disk.take_away(file));
            if deletes_the_copy {
                life.disk.take_away(&files[0].with_extension("tmp"));
            }
            life.disk.hold(false);
            life.disk.release_all();
            assert_eq!(block_on(copying).expect("the disk works"), files.len());
        }
        life.reopen(2);
    }
}
