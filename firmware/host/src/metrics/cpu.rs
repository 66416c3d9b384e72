//! CPU time, load and pressure metrics.

use bramble_cluster::{Metric, to_f64};

/// The maximum number of reported CPUs.
const CPUS_MAX: usize = 256;
/// `USER_HZ`, which is the same on every supported architecture.
const TICKS_PER_SECOND: f64 = 100.0;
/// The columns of `/proc/stat`.
const MODES: [&str; 8] = ["user", "nice", "system", "idle", "iowait", "irq", "softirq", "steal"];

/// `/proc/stat`
pub(super) fn times(stat: &str) -> Vec<Metric> {
    let mut times =
        Metric::counter("node_cpu_seconds_total", "Seconds that each CPU spent in each mode.");
    let mut started =
        Metric::gauge("node_boot_time_seconds", "Boot time in seconds since the Unix epoch.");
    let mut switches = Metric::counter("node_context_switches_total", "Context switches.");
    let mut forks = Metric::counter("node_forks_total", "Processes forked.");
    let cpus = stat.lines().filter(|line| {
        line.strip_prefix("cpu")
            .is_some_and(|rest| rest.starts_with(|it: char| it.is_ascii_digit()))
    });
    for line in cpus.take(CPUS_MAX) {
        let mut fields = line.split_ascii_whitespace();
        let cpu = fields.next().unwrap_or_default().trim_start_matches("cpu");
        for (mode, ticks) in MODES.iter().zip(fields) {
            let Ok(ticks) = ticks.parse() else { continue };
            times.add(&[("cpu", cpu), ("mode", mode)], to_f64(ticks) / TICKS_PER_SECOND);
        }
    }
    for (name, metric) in
        [("btime ", &mut started), ("ctxt ", &mut switches), ("processes ", &mut forks)]
    {
        let value = stat.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok());
        value.into_iter().for_each(|value| metric.add(&[], to_f64(value)));
    }
    vec![times, started, switches, forks]
}

/// `/proc/loadavg`
pub(super) fn load(loadavg: &str) -> Vec<Metric> {
    let fields = loadavg.split_ascii_whitespace().map_while(|field| field.parse().ok());
    let metrics = ["1", "5", "15"].into_iter().zip(fields).map(|(minutes, load): (_, f64)| {
        let help = format!("{minutes}-minute load average.");
        Metric::gauge(format!("node_load{minutes}"), &help).with(&[], load)
    });
    metrics.collect()
}

/// Parses the `some` and `full` lines of `/proc/pressure/*`.
pub(super) fn pressure(resource: &str, text: &str) -> Vec<Metric> {
    let metrics = text.lines().filter_map(|line| {
        let (scope, numbers) = line.split_once(' ')?;
        let (state, threads) =
            if scope == "some" { ("waiting", "some threads") } else { ("stalled", "all threads") };
        let total = numbers.split_ascii_whitespace().find_map(|it| it.strip_prefix("total="))?;
        let help = format!("Seconds that {threads} had to wait for {resource}.");
        let name = format!("node_pressure_{resource}_{state}_seconds_total");
        Some(Metric::counter(name, &help).with(&[], to_f64(total.parse().ok()?) / 1e6))
    });
    metrics.take(2).collect()
}
