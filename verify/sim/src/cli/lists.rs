//! Prints the faults and the invariants, by family, as Markdown.

use crate::{
    invariants::MEANINGS,
    kinds::{EFFECTS, fits_any_world},
};

pub(super) fn faults() {
    println!("Faults with a † occur only if a scenario names them.");
    for effects in EFFECTS.chunk_by(|one, next| one.family == next.family) {
        println!("\n### {}\n", format!("{:?}", effects[0].family).to_lowercase());
        for effect in effects {
            let name = |&fault| format!("`{fault}`{}", if fits_any_world(fault) { "" } else { " †" });
            print_item(effect.faults.iter().map(name), effect.about);
        }
    }
}

pub(super) fn checkers() {
    for meanings in MEANINGS.chunk_by(|one, next| one.family == next.family) {
        println!("### family:{}\n", meanings[0].family);
        for meaning in meanings {
            print_item(meaning.invariants.iter().map(|name| format!("`{name}`")), meaning.about);
        }
        println!();
    }
}

fn print_item(names: impl Iterator<Item = String>, about: &str) {
    println!("- {}: {}", Vec::from_iter(names).join(", "), about.trim());
}
