//! `cargo simulate --seed S --hours H [--worlds N] [--trace] [--overtake]`: simulated clusters, see
//! [`bramble_simulation`].

use std::{env, process::ExitCode, time::Instant};

use bramble_simulation::{Options, Summary, simulate};

const USAGE: &str =
    "usage: cargo simulate [--seed S] [--hours H] [--worlds N] [--trace] [--overtake] [--volumes]";

fn main() -> ExitCode {
    let Some(wish) = wish(env::args().skip(1)) else {
        eprintln!("{USAGE}");
        return ExitCode::from(2);
    };
    let started_at = Instant::now();
    let mut total = Summary::default();
    for seed in (wish.seed..).take(wish.worlds) {
        match simulate(seed, wish.hours, wish.options) {
            Ok(summary) => total.add(&summary),
            Err(failure) => {
                eprintln!("{failure}");
                return ExitCode::FAILURE;
            }
        }
    }
    println!("{total} in {:.1} s", started_at.elapsed().as_secs_f64());
    ExitCode::SUCCESS
}

struct Wish {
    seed: u64,
    hours: u64,
    worlds: usize,
    options: Options,
}

fn wish(mut arguments: impl Iterator<Item = String>) -> Option<Wish> {
    let mut wish = Wish { seed: 1, hours: 1, worlds: 1, options: Options::default() };
    while let Some(name) = arguments.next() {
        match name.as_str() {
            "--seed" => wish.seed = arguments.next()?.parse().ok()?,
            "--hours" => wish.hours = arguments.next()?.parse().ok()?,
            "--worlds" => wish.worlds = arguments.next()?.parse().ok()?,
            "--volumes" => wish.options.tracks_volumes = true,
            "--trace" => wish.options.is_traced = true,
            "--overtake" => wish.options.answers_overtake = true,
            _ => return None,
        }
    }
    Some(wish)
}
