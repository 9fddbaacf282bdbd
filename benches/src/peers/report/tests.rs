//! Tables, plots and pages of invented results.

use std::path::Path;

use super::{Figure, Report, Section, pages, plot, table};
use crate::cell::Cell;
use crate::results::Results;

/// A gain over one peer, a loss to the other one, which the client limits, and a run that was too short.
fn section() -> Section {
    let side = |name: &str, rates: [f64; 3], client_core| {
        let rounds = |rate| {
            [9.0, 1.0, 0.1].map(|noise| Cell { rate: rate * noise, client_core, ..Cell::default() }).into()
        };
        (name.to_owned(), rates.map(rounds).into())
    };
    let tables = vec![
        side("ours", [8000.0, 100.0, f64::INFINITY], 0.5),
        side("one", [1000.0, 50.0, 1.0], 0.5),
        side("two", [500.0, 200.0, 1.0], 1.0),
    ];
    let results = Results { shapes: ["SET", "GET", "<&>"].map(str::to_owned).into(), tables };
    Section::new("stem", "Title", "Caption.", Figure::Rate, &results)
        .ratio("over the best", "ours", &["one", "two", "missing"])
        .all_over("missing")
}

/// The cells of the table in a text, without its head.
fn cells(text: &str) -> Vec<Vec<&str>> {
    let rows = text.lines().filter_map(|line| line.strip_prefix('|')).skip(2);
    rows.map(|row| row.split_terminator('|').map(str::trim).collect()).collect()
}

#[test]
fn tables_show_medians_losses_and_the_limits_of_the_client() {
    let expected = "\
| per second |         ours |          one |         two | over the best |
| ---------- | -----------: | -----------: | ----------: | ------------: |
| SET        | 8,000 ±800 % | 1,000 ±800 % | 500† ±800 % |          8.00 |
| GET        |   100 ±800 % |    50 ±800 % | 200† ±800 % |     **0.50†** |
| <&>        |            - |     1 ±800 % |   1† ±800 % |             - |
";
    assert_eq!(section().text(), format!("### Title\n\nCaption.\n\n{expected}"));
    let summary = table::summary(&[section()]);
    assert_eq!(cells(&summary)[0][1..], ["2.00", "**0.50†** (GET)", "8.00 (SET)", "1", "0", "1"]);
}

#[test]
fn ratios_within_the_noise_are_called_about_equal() {
    let side = |name: &str, rates: [f64; 5]| {
        (name.to_owned(), rates.map(|rate| vec![Cell { rate, ..Cell::default() }]).into())
    };
    let tables = vec![side("theirs", [1000.0; 5]), side("ours", [794.0, 796.0, 1090.0, 1254.0, 1256.0])];
    let results = Results { shapes: ["a", "b", "c", "d", "e"].map(str::to_owned).into(), tables };
    let section = Section::new("stem", "Title", "Caption.", Figure::Rate, &results).over_first();

    let text = section.text();
    let ratios: Vec<&str> = cells(&text).iter().map(|row| row[3]).collect();
    assert_eq!(ratios, ["**0.79**", "about equal: 0.80", "about equal: 1.09", "about equal: 1.25", "1.26"]);
    let svg = plot::svg(&section, &plot::THEMES[0]);
    assert_eq!(["#d9680f", "#8c959f", "#2680c8"].map(|colour| svg.matches(colour).count()), [1, 3, 1]);
    let summary = table::summary(&[section]);
    assert_eq!(cells(&summary)[0][1..], ["about equal: 1.02", "**0.79** (a)", "1.26 (e)", "1", "3", "1"]);
}

#[test]
fn a_plot_has_gains_to_the_right_and_losses_to_the_left_on_one_scale() {
    let svg = plot::svg(&section(), &plot::THEMES[0]);
    let (gain, loss) = (r#"x="215.0" y="25" width="495.0""#, r#"x="50.0" y="44" width="165.0""#);
    for words in [gain, loss, ">0.50†<", ">&lt;&amp;&gt;<"] {
        assert!(svg.contains(words), "{svg} lacks {words}");
    }
    assert!(!svg.contains("NaN") && !svg.contains("inf"), "{svg}");
}

#[test]
fn a_report_replaces_only_its_sections_of_the_real_pages() {
    let (real, copy) = (Path::new(env!("CARGO_MANIFEST_DIR")).join(".."), tempfile::tempdir().unwrap());
    let (copy, names) = (copy.path(), ["README.md", "docs/BENCHMARKS.md"]);
    std::fs::create_dir(copy.join("docs")).unwrap();
    std::fs::write(copy.join(names[0]), "# Another project\n").unwrap();
    assert!(pages::check(copy).unwrap_err().to_string().contains("has no heading `## Numbers`"));
    for name in names {
        std::fs::copy(real.join(name), copy.join(name)).unwrap();
    }
    for setting in ["Run A.", "Run B."] {
        pages::write_into(&Report { setting: setting.into(), sections: vec![section()] }, copy).unwrap();
    }
    for name in names {
        let [old, new] = [&real, copy].map(|root| std::fs::read_to_string(root.join(name)).unwrap());
        assert!(old.contains(&table::marks()), "{name} judges its ratios by other rules");
        assert_eq!(old.split("\n## ").count(), new.split("\n## ").count());
        let changed: Vec<&str> = new.split("\n## ").filter(|section| !old.contains(section)).collect();
        let [text] = changed[..] else { panic!("{changed:?}") };
        assert!(text.contains("Run B.") && !text.contains("Run A.") && text.contains("**0.50†**"), "{text}");
        let plots = text.split('"').filter(|word| word.ends_with(".svg"));
        let plots: Vec<_> =
            plots.map(|plot| std::fs::read(copy.join(name).with_file_name(plot)).unwrap()).collect();
        assert!(matches!(&plots[..], [dark, light] if dark != light));
    }
}

#[test]
fn a_table_replaces_only_the_text_between_its_marks() {
    let page = |body: &str| {
        format!("a\n<!-- table jobs -->\n\n{body}\n<!-- end of table jobs -->\nb\n<!-- table move -->\n")
    };
    let checkout = tempfile::tempdir().unwrap();
    let path = checkout.path().join("docs/BENCHMARKS.md");
    std::fs::create_dir(path.parent().unwrap()).unwrap();
    std::fs::write(&path, page("old\n")).unwrap();
    pages::write_table(checkout.path(), "jobs", "new\n").unwrap();
    let error = pages::write_table(checkout.path(), "move", "new\n").unwrap_err();
    assert!(error.to_string().contains("<!-- end of table move -->"), "{error}");
    assert_eq!(std::fs::read_to_string(&path).unwrap(), page("new\n"));
}
