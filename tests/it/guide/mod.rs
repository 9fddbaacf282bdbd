//! The commands of the guide work.

use std::fs;
use std::path::Path;
use std::process::Command;

use testkit::needs;
use testkit::process::data_dir;

/// Runs the commands of each page of the guide that has some. The script `run` says how.
#[test]
fn the_commands_of_the_guide_work() {
    if !rustix::process::geteuid().is_root() {
        return needs::skip("namespaces", "they need root");
    }
    let programs = ["ip", "openssl", "zstd", "redis-server", "redis-cli", "redis-benchmark"];
    if programs.iter().any(|name| needs::program(name).is_none()) {
        return;
    }
    let program = testkit::process::find_ringraft().expect("it is built");
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let pages = fs::read_dir(root.join("docs/guide")).expect("the guide");
    let mut guide = Vec::from_iter(pages.map(|page| page.expect("a page").path()));
    guide.retain(|page| fs::read_to_string(page).expect("text").contains("```sh\n"));
    assert!(guide.len() > 10, "{guide:?}");
    for page in guide {
        let (folder, name) = (data_dir().expect("a folder"), page.file_stem().expect("a name"));
        let mut script = Command::new(root.join("tests/it/guide/run"));
        let output = script.arg(&program).arg(folder.path()).arg(name).output().expect("it runs");
        let said = [output.stdout, output.stderr].concat();
        assert!(output.status.success(), "{name:?}: {}", String::from_utf8_lossy(&said));
    }
}
