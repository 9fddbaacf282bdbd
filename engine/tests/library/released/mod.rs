//! Programs that were written against the releases go on.
//!
//! `library.rs` and `cli.rs` name every public item of release 0.2.0 with its signature, and only have to compile.
//! `released_api.py` wrote them. Their matches of `Command` and `Broadcast` have a wildcard, because those enums have a
//! variant for each kind of entry or message, and a new feature level brings new ones.

#[cfg(feature = "cli")]
#[rustfmt::skip]
mod cli;
mod doc_examples;
#[rustfmt::skip]
mod library;

/// The examples of release 0.1.0.
mod first {
    pub(super) mod archive;
    pub(super) mod counter;
    pub(super) mod ledger;
}

/// Those that release 0.2.0 has changed.
mod second {
    pub(super) mod archive;
    pub(super) mod ledger;
}

#[test]
fn programs_of_the_first_release_compile_and_run_unchanged() {
    first::counter::main().unwrap();
    first::ledger::main().unwrap();
    first::archive::main().unwrap();
}

#[test]
fn programs_of_the_second_release_compile_and_run_unchanged() {
    second::ledger::main().unwrap();
    second::archive::main().unwrap();
}
