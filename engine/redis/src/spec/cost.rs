//! The kinds of cost from which a leader derives the bounds of a write when it [screens](crate::screen) it.

/// What the memory and the reply of a command depend on.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Cost {
    /// Its arguments alone.
    Light,
    /// It copies the key's value in order to change it.
    Edits,
    /// It extends a string to an offset in bytes.
    ExtendsBytes,
    /// It extends a string to offsets in bits.
    ExtendsBits,
    /// It extends a HyperLogLog to the dense form.
    ExtendsSketch,
    /// It answers a string for each key.
    GivesStrings,
    /// It answers its key's string if it has the option GET.
    MayGiveString,
    /// It answers an element.
    Gives,
    /// It answers an element for each argument.
    GivesEach,
    /// It moves an element to another key.
    Shifts,
    /// It answers and removes as many elements as its second argument says, or one.
    Pops,
    /// It answers and removes as many elements as its option COUNT says, or one.
    Takes,
    /// It gives pending entries of a stream to another consumer.
    Claims,
    /// It gives a consumer as many entries as the function finds in the arguments.
    Delivers(fn(&[&[u8]]) -> u64),
    /// It answers up to all elements.
    Shows,
    /// It removes whole pages.
    Trims,
    /// It removes whole pages if it has the option MAXLEN or MINID.
    MayTrim,
    /// It removes up to all elements, one by one.
    Removes,
    /// It rebuilds a list without some of its elements.
    Filters,
    /// It builds a value from others, and stores it under the key at this place behind its name.
    Stores(usize),
    /// It gives a value another name.
    Renames,
    /// It gives all values other names.
    Swaps,
    /// Only a rehearsal can measure it, so the leader decides each such write.
    Unknown,
}
