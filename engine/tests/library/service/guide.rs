//! The programs of the guide and the README are pieces of examples that run here.

#[path = "../../../examples/bank/main.rs"]
mod bank;
#[path = "../../../examples/config.rs"]
mod config;
#[path = "../../../examples/files.rs"]
mod files;

fn read(path: &str) -> String {
    std::fs::read_to_string(format!("{}/{path}", env!("CARGO_MANIFEST_DIR"))).unwrap()
}

#[test]
fn the_file_system_removes_only_empty_directories() {
    files::main().unwrap();
}

#[test]
fn the_bank_goes_from_a_test_to_a_restored_cluster() {
    bank::main().unwrap();
}

#[test]
fn the_store_for_configuration_is_short_and_works() {
    assert!(read("examples/config.rs").lines().count() <= 60);
    config::main().unwrap();
}

#[test]
fn all_code_in_the_guide_and_the_readme_is_from_these_examples() {
    let squeezed = |text: &str| text.split_whitespace().collect::<String>();
    let examples = ["bank/main", "bank/first", "bank/second", "config", "files"]
        .map(|name| squeezed(&read(&format!("examples/{name}.rs"))));
    for page in ["../README.md", "../docs/guide/embedding.md", "../docs/guide/storage.md"].map(read) {
        let blocks: Vec<&str> =
            page.split("```rust\n").skip(1).filter_map(|rest| rest.split("```").next()).collect();
        assert!(!blocks.is_empty());
        blocks.iter().for_each(|block| {
            assert!(examples.iter().any(|example| example.contains(&squeezed(block))), "{block}")
        });
    }
}
