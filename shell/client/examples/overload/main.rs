//! Simulations with and without the client's policies: an overload that outlives its cause, one bad node, and an
//! outage of all nodes. `cargo run -p quorate --example overload -- overload.svg` runs them.

mod plot;
mod world;

use plot::Line;
use quorate::Settings;
use world::{Clients, Plan, SimulationResults, TemporaryFault, run};

/// Length of the plot. One more second is simulated, so that the last calls can end.
const SECONDS: usize = 60;

fn main() -> std::io::Result<()> {
    let plan = |clients| Plan {
        seed: 1,
        clients,
        settings: Settings::default(),
        trouble: TemporaryFault::Slow(10),
        load_percent: 70,
        from: 10,
        to: 15,
        seconds: SECONDS + 1,
    };
    let (naive, defaults) = (run(plan(Clients::Naive)), run(plan(Clients::Policies)));
    let shares = |seen: &SimulationResults| -> Vec<f64> {
        seen.seconds[..SECONDS]
            .iter()
            .map(|second| f64::from(second.prompt) / f64::from(second.calls.max(1)))
            .collect()
    };
    println!("second  naive  defaults   requests per call");
    for (second, (one, other)) in shares(&naive).into_iter().zip(shares(&defaults)).enumerate() {
        let per_call = |seen: &SimulationResults| {
            f64::from(seen.seconds[second].requests) / f64::from(seen.seconds[second].calls.max(1))
        };
        let (one, other) = (one * 100.0, other * 100.0);
        println!("{second:6} {one:5.0}% {other:8.0}%   {:.2} {:.2}", per_call(&naive), per_call(&defaults));
    }
    one_bad_node();
    no_node();
    let Some(path) = std::env::args().nth(1) else { return Ok(()) };
    let lines = [
        Line { name: "three retries after 500 ms", colour: "#c0392b", shares: shares(&naive) },
        Line { name: "the client's defaults", colour: "#1f6f50", shares: shares(&defaults) },
    ];
    let title = "Calls answered within a second, at 70 % of what the nodes can do";
    std::fs::write(path, plot::draw(title, &lines, (10, 15, "all nodes are ten times slower")))
}

fn one_bad_node() {
    let defaults = Settings::default();
    let (mut unhedged, mut unguarded) = (defaults, defaults);
    (unhedged.hedge, unguarded.hedge) = (None, None);
    (unguarded.breaker.count_min, unguarded.breaker.failed_in_a_row) = (usize::MAX, usize::MAX);
    unguarded.outlier.count_min = u32::MAX;
    let (stumbles, hangs) =
        (TemporaryFault::Stumbling(400, 2_000), TemporaryFault::Stumbling(60_000, 60_000));
    println!(
        "\n| one of three nodes | answered within 1 s | p99 of reads | p99.9 | requests per call |\n|---|---|---|---|---|"
    );
    for (name, trouble, settings) in [
        ("cannot be reached; no breakers", TemporaryFault::OneDown, unguarded),
        ("cannot be reached; defaults", TemporaryFault::OneDown, defaults),
        ("stands still for 400 ms every 2 s; no hedges", stumbles, unhedged),
        ("stands still for 400 ms every 2 s; defaults", stumbles, defaults),
        ("stands still; no hedges, no breakers", hangs, unguarded),
        ("stands still; defaults", hangs, defaults),
    ] {
        let clients = Clients::Policies;
        let seen =
            run(Plan { seed: 1, clients, settings, trouble, load_percent: 20, from: 5, to: 65, seconds: 66 });
        let sum = |of: fn(&world::Second) -> u32| f64::from(seen.seconds[5..65].iter().map(of).sum::<u32>());
        println!(
            "| {name} | {:.1} % | {} ms | {} ms | {:.3} |",
            100.0 * sum(|second| second.prompt) / sum(|second| second.calls),
            seen.read_took(0.99).as_millis(),
            seen.read_took(0.999).as_millis(),
            seen.requests_per_call(),
        );
    }
}

fn no_node() {
    println!("\n| all nodes, for a minute | requests per call |\n|---|---|");
    for (name, trouble) in
        [("cannot be reached", TemporaryFault::AllDown), ("do not answer", TemporaryFault::Silent)]
    {
        let (clients, settings) = (Clients::Policies, Settings::default());
        let plan =
            Plan { seed: 1, clients, settings, trouble, load_percent: 70, from: 0, to: 60, seconds: 60 };
        println!("| {name} | {:.2} |", run(plan).requests_per_call());
    }
}
