//! Generates the tables of `docs/internals/simulation.md` with `UPDATE=1`, and checks that they are up to date. Each
//! table stands between `<!-- generated: NAME -->` and `<!-- end -->`.

use std::{collections::BTreeMap, fs, path::Path};

use sim::{Constraints, NAMED_FAULTS, invariants::MEANINGS, kinds::EFFECTS};

const BEGIN: &str = "<!-- generated: ";
const END: &str = "<!-- end -->";

/// Tables in Markdown, by name.
#[derive(Default)]
struct Tables(BTreeMap<String, String>);

impl Tables {
    fn add_row(&mut self, table: String, [left, right]: [&str; 2], names: &[String], about: &str) {
        let table = self.0.entry(table).or_insert_with(|| format!("| {left} | {right} |\n|---|---|\n"));
        let row = [names.join(", ").as_str(), about.trim()].map(|cell| cell.replace('|', "\\|"));
        *table += &format!("| {} |\n", row.join(" | "));
    }
}

fn tables() -> Tables {
    let mut tables = Tables::default();
    for option in sim::cli::command().get_arguments() {
        // Only builds with the feature `planted` have these options.
        let Some(long) = option.get_long().filter(|long| !["planted", "expect-caught"].contains(long)) else {
            continue;
        };
        let value = option.get_value_names().filter(|_| option.get_action().takes_values());
        let value = value.map_or(String::new(), |names| format!(" {}", names[0]));
        let help = option.get_help().expect("every option has a help text").to_string();
        tables.add_row("options".into(), ["option", "effect"], &[format!("`--{long}{value}`")], &help);
    }
    for effect in EFFECTS {
        let name = |fault| format!("`{fault}`{}", if NAMED_FAULTS.contains(fault) { " †" } else { "" });
        let names: Vec<String> = effect.faults.iter().map(name).collect();
        let table = format!("faults {:?}", effect.family).to_lowercase();
        tables.add_row(table, ["fault", "effect"], &names, effect.about);
    }
    for meaning in MEANINGS {
        let names: Vec<String> = meaning.invariants.iter().map(|name| format!("`{name}`")).collect();
        tables.add_row(format!("family {}", meaning.family), ["invariant", "meaning"], &names, meaning.about);
    }
    tables
}

#[test]
fn the_tables_of_the_page_are_up_to_date() {
    let sources = Path::new(env!("CARGO_MANIFEST_DIR"));
    let path = sources.join("../../docs/internals/simulation.md");
    let written = fs::read_to_string(&path).expect("the page is there");
    let Tables(mut tables) = tables();
    let mut parts = written.split(BEGIN);
    let mut page = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (name, rest) = part.split_once(" -->").expect("the comment is closed");
        let (_, after) = rest.split_once(END).unwrap_or_else(|| panic!("the table {name:?} has no {END}"));
        let table =
            tables.remove(name).unwrap_or_else(|| panic!("the table {name:?} is unknown or repeated"));
        page += &format!("{BEGIN}{name} -->\n\n{table}\n{END}{after}");
    }
    assert!(tables.is_empty(), "docs/internals/simulation.md lacks the tables {:?}", tables.keys());
    if std::env::var_os("UPDATE").is_some() {
        fs::write(&path, &page).expect("the page can be written");
    } else {
        assert!(written == page, "docs/internals/simulation.md is out of date; UPDATE=1 rewrites its tables");
    }
}

#[test]
fn the_scenarios_of_every_folder_are_valid() {
    let scenarios = Path::new(env!("CARGO_MANIFEST_DIR")).join("scenarios");
    for folder in fs::read_dir(scenarios).expect("the scenarios are there") {
        let folder = folder.expect("the folder can be read");
        Constraints::load_folder(&folder.path()).expect("the scenarios are valid");
    }
}
