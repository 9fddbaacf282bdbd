//! Programs that were written against the releases go on.
//!
//! `library.rs` and `cli.rs` name every public item of release 0.2.0 with its signature, and only have to compile.
//! `third/` adds those of release 0.3.0, also in `ringraft-embed`, `-client` and `-machine`. `released_api.py` wrote them.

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

/// The items that release 0.3.0 has added.
#[rustfmt::skip]
mod third {
    #[cfg(feature = "cli")]
    mod cli;
    mod library;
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
