//! Peaks: the greatest number that a key was given.

use super::{GROWS_FAST, on_key};
use crate::args::at_least;
use crate::keyspace::Type;
use crate::pack::{Pack, put_number};
use crate::table::Row;
use crate::types::{Collection, Extent};
use crate::work::{Job, Stop, count};

pub(super) const ROWS: &[Row] = &[on_key("peakadd", 3, GROWS_FAST, "RW access update")
    .family("generic", "@keyspace")
    .since("7.0.0", "Raises a peak")
    .work(223, add)];

#[derive(Default)]
pub(crate) struct Peak(pub(crate) usize);

impl Collection for Peak {
    const TYPE: Type = Type::Peak;

    fn decode(pack: &mut Pack<'_>) -> Option<Peak> {
        Extent::decode(pack).and(pack.number()).map(Peak)
    }

    fn encode(&self) -> Vec<u8> {
        let mut out = vec![0];
        put_number(&mut out, self.0 as u64);
        out
    }

    fn len(&self) -> usize {
        1
    }
}

fn add(job: &mut Job<'_>) -> Result<(), Stop> {
    let number = at_least(job.args[2], 0, "ERR value is out of range, must be positive")?;
    let (mut peak, at, keys, out) = job.edit::<Peak>()?;
    peak.0 = peak.0.max(number);
    peak.save(keys, at, "peakadd");
    count(out, peak.0);
    Ok(())
}
