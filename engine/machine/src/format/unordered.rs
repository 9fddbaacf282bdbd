//! Compares two named values of one type. A `HashMap` or a `HashSet` writes its elements in a random order.

use super::decoder::Decoder;
use super::{END, LIST, MAP, SOME};

/// A value whose lists and maps are sorted.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Sorted<'b> {
    Scalar(&'b [u8]),
    /// The tag, and the elements. That of a map is a pair.
    Inside(u8, Vec<Vec<Sorted<'b>>>),
}

impl<'b> Sorted<'b> {
    /// The recursion is bounded, since only the output of the encoder is read.
    fn read(decoder: &mut Decoder<'b>) -> Option<Sorted<'b>> {
        let Some(tag) = [SOME, LIST, MAP].into_iter().find(|tag| decoder.takes(*tag)) else {
            return decoder.skip().map(Sorted::Scalar);
        };
        let (mut elements, width) = (Vec::new(), if tag == MAP { 2 } else { 1 });
        while if tag == SOME { elements.is_empty() } else { !decoder.takes(END) } {
            elements.push((0..width).map(|_| Sorted::read(decoder)).collect::<Option<Vec<_>>>()?);
        }
        elements.sort();
        Some(Sorted::Inside(tag, elements))
    }
}

/// Whether two values that this program has encoded differ at most in the order of elements.
pub(crate) fn are_alike(one: &[u8], other: &[u8]) -> bool {
    one == other
        || one.len() == other.len()
            && Sorted::read(&mut Decoder::of(one)) == Sorted::read(&mut Decoder::of(other))
}
