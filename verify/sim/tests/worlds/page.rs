//! Generates the tables of the swarm's page with `UPDATE=1`, and checks that they are up to date. Each table stands
//! between `<!-- generated: NAME -->` and `<!-- end -->`.

use std::{collections::BTreeMap, fs, path::Path};

use scenario::swarm::{Class, EXCLUSIONS, Feature, Obstacle};
use sim::Constraints;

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

fn swarm_tables() -> Tables {
    let mut tables = Tables::default();
    for feature in Feature::ALL {
        let table = match feature.class() {
            Class::Shared | Class::Contract | Class::Command => "shared",
            Class::Workload(_) => "workloads",
            Class::Cluster | Class::Faults(_) => "cluster",
        };
        tables.add_row(table.into(), ["feature", "meaning"], &[format!("`{feature}`")], feature.about());
    }
    for row in EXCLUSIONS {
        let names =
            |side: &[Feature]| Vec::from_iter(side.iter().map(|feature| format!("`{feature}`"))).join(", ");
        let reason = match row.obstacle {
            Obstacle::Refused => format!("**Refused.** {}", row.reason),
            Obstacle::OutsideGuarantees(omitted) => {
                format!("**Outside the guarantees:** \"{}\". Omits `{}`.", row.reason, omitted.join("`, `"))
            }
            Obstacle::OutsideCore => format!("**Only on real processes.** {}", row.reason),
            Obstacle::Missing { shares_cluster: false } => format!("**Missing.** {}", row.reason),
            Obstacle::Missing { shares_cluster: true } => {
                format!("**Missing** in one keyspace. {}", row.reason)
            }
        };
        tables.add_row(
            "exclusions".into(),
            ["pairs", "reason"],
            &[row.sides.map(names).join(" **with** ")],
            &reason,
        );
    }
    tables
}

#[test]
fn the_tables_of_the_page_are_up_to_date() {
    check_page("verify/sim/SWARM.md", swarm_tables());
}

fn check_page(file: &str, Tables(mut tables): Tables) {
    let sources = Path::new(env!("CARGO_MANIFEST_DIR"));
    let path = sources.join("../..").join(file);
    let written = fs::read_to_string(&path).expect("the page is there");

    let mut parts = written.split(BEGIN);
    let mut page = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (name, rest) = part.split_once(" -->").expect("the comment is closed");
        let (_, after) = rest.split_once(END).unwrap_or_else(|| panic!("the table {name:?} has no {END}"));
        let table =
            tables.remove(name).unwrap_or_else(|| panic!("the table {name:?} is unknown or repeated"));
        page += &format!("{BEGIN}{name} -->\n\n{table}\n{END}{after}");
    }
    assert!(tables.is_empty(), "{file} lacks the tables {:?}", tables.keys());
    if std::env::var_os("UPDATE").is_some() {
        fs::write(&path, &page).expect("the page can be written");
    } else {
        assert!(written == page, "{file} is out of date; UPDATE=1 rewrites its tables");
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
