//! Decides when the leader orders, renews and forgets the certificates of ingress routes.
//!
//! Each certificate has one name and its own back-off. `now` is the leader's wall clock, which may
//! be wrong: the ACME client compares it with the CA's before it orders.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bramble_cluster::{
    Timestamp,
    acme::{Acme, AcmeChallenge, AcmeEntry, AcmeFailure, Certificate},
};

/// How far a clock may be from the CA's, and still count as set.
pub const CLOCK_TOLERANCE: Duration = Duration::from_secs(600);
/// Early renewals stop at this many certificates a week. Let's Encrypt allows five.
pub const WEEKLY_BUDGET: usize = 4;
const WEEK: Duration = Duration::from_secs(7 * 86_400);
/// Quadruples with each failure. Let's Encrypt allows five failed validations an hour.
const RETRY_MIN: Duration = Duration::from_secs(60);
const RETRY_MAX: Duration = Duration::from_secs(6 * 3_600);
const PRIVATE_DOMAINS: [&str; 8] =
    ["arpa", "corp", "home", "internal", "lan", "localdomain", "localhost", "test"];
/// Entries that are kept without a route.
const UNUSED_MAX: usize = 200;

/// The work on one certificate name, most urgent first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Action {
    /// Remove the challenge response.
    CleanUp,
    /// Remove the entry.
    Forget,
    /// Resume the stored order, or place one.
    Order,
    /// Ask the CA when to renew.
    CheckRenewal,
}

/// The leader's next actions.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// At most one action for each name, most urgent first.
    pub actions: Vec<(Action, String)>,
    /// When the next action is due.
    pub wake_at: Option<Timestamp>,
}

/// The condition of a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Condition {
    /// There is no certificate, and none will be ordered.
    Off,
    /// The first one is being ordered.
    Pending,
    /// There is no certificate, and the last attempt failed.
    Failed,
    /// It is valid.
    Valid,
    /// It is in the last sixth of its lifetime.
    Expiring,
    /// It has expired.
    Expired,
}

/// Whether the CA may sign a name. Only a private CA signs those outside the public DNS.
pub fn is_eligible(acme: &Acme, host: &str) -> bool {
    let is_public = host.rsplit_once('.').is_some_and(|(_, top)| !PRIVATE_DOMAINS.contains(&top));
    is_public || !acme.settings.directory.contains(".letsencrypt.org/")
}

/// The certificate names that cover some host names.
pub fn names(acme: &Acme, hosts: &BTreeSet<String>) -> BTreeSet<String> {
    hosts
        .iter()
        .filter(|host| is_eligible(acme, host))
        .map(|host| acme.settings.certificate_name(host))
        .collect()
}

/// Plans for the routed `hosts`. `checks` holds when each name's renewal information is due again;
/// it stays in the leader's memory, so that polling writes nothing.
pub fn plan(
    acme: &Acme,
    hosts: &BTreeSet<String>,
    checks: &BTreeMap<String, Timestamp>,
    now: Timestamp,
) -> Plan {
    let (mut plan, names) = (Plan::default(), names(acme, hosts));
    let is_active = acme.settings.is_enabled && !names.is_empty();
    let absent = AcmeEntry::default();
    for name in names.iter().filter(|_| is_active) {
        let entry = acme.entries.get(name).map_or(&absent, |entry| &**entry);
        let order_at = order_at(acme, entry, now);
        let check_at = (entry.certificate.is_some() && failure(acme, name, now).is_none())
            .then(|| checks.get(name).copied().unwrap_or(now));
        if order_at <= now {
            plan.actions.push((Action::Order, name.clone()));
        } else if entry.challenge.is_some() {
            plan.actions.push((Action::CleanUp, name.clone()));
        } else if check_at.is_some_and(|at| at <= now) {
            plan.actions.push((Action::CheckRenewal, name.clone()));
        } else {
            plan.wake_at = [plan.wake_at, check_at, Some(order_at)].into_iter().flatten().min();
        }
    }
    let mut unused = Vec::new();
    for (name, entry) in acme.entries.iter().filter(|it| !is_active || !names.contains(it.0)) {
        if entry.challenge.is_some() {
            plan.actions.push((Action::CleanUp, name.clone()));
        } else if is_active {
            unused.push((useful_until(entry, now), name));
        }
    }
    unused.sort();
    for (rank, (until, name)) in unused.into_iter().rev().enumerate() {
        if until < now || rank >= UNUSED_MAX {
            plan.actions.push((Action::Forget, name.clone()));
        }
    }
    // Names that keep failing go last, so they cannot occupy every worker.
    let failures = |name: &String| Some(acme.entries.get(name)?.failure.as_ref()?.count);
    plan.actions.sort_by_key(|(action, name)| (*action, failures(name)));
    plan
}

/// When the next attempt to obtain a certificate is due.
pub fn order_at(acme: &Acme, entry: &AcmeEntry, now: Timestamp) -> Timestamp {
    let wanted_at = match &entry.certificate {
        _ if entry.is_requested || entry.order.is_some() => now,
        Some(it) if it.directory == acme.settings.directory => renew_at(entry, it, now),
        _ => now,
    };
    match &entry.failure {
        // A failure in the future was recorded under a wrong clock.
        Some(failure) if failure.at <= now + CLOCK_TOLERANCE => wanted_at.max(retry_at(failure)),
        _ => wanted_at,
    }
}

/// The end of the week in which a name has used up [`WEEKLY_BUDGET`].
pub fn budget_spent_until(entry: &AcmeEntry, now: Timestamp) -> Option<Timestamp> {
    let oldest = *entry.issued.iter().rev().nth(WEEKLY_BUDGET - 1)?;
    Some(oldest + WEEK).filter(|until| *until > now)
}

/// Records the end of a successful attempt.
pub fn succeed(entry: &mut AcmeEntry, certificate: Certificate, now: Timestamp) {
    (entry.order, entry.failure, entry.is_requested) = (None, None, false);
    entry.certificate = Some(certificate);
    entry.issued.push(now);
    entry.issued.drain(..entry.issued.len().saturating_sub(WEEKLY_BUDGET));
    remove_token(entry);
}

/// Records the end of a failed attempt. The order stays, because the CA may have fulfilled it.
pub fn fail(entry: &mut AcmeEntry, message: String, retry_after: Option<Duration>, now: Timestamp) {
    let count = entry.failure.as_ref().map_or(1, |failure| failure.count.saturating_add(1));
    let retry_after = retry_after.map(|delay| now + delay);
    entry.failure = Some(AcmeFailure { at: now, count, message, retry_after });
    remove_token(entry);
}

/// The failure that keeps a name from getting a certificate that it needs.
pub fn failure<'a>(acme: &'a Acme, name: &str, now: Timestamp) -> Option<&'a AcmeFailure> {
    let entry = acme.entries.get(name).filter(|_| acme.settings.is_enabled)?;
    let failure = entry.failure.as_ref()?;
    let unfailed = AcmeEntry { failure: None, ..AcmeEntry::clone(entry) };
    (order_at(acme, &unfailed, now) <= now + CLOCK_TOLERANCE).then_some(failure)
}

/// The condition of the certificate that is served for a host name or wildcard.
pub fn condition(acme: &Acme, host: &str, now: Timestamp) -> Condition {
    match acme.certificate_for(host) {
        Some(it) if it.not_after <= now => Condition::Expired,
        Some(it) if it.not_after - lifetime(it) / 6 <= now => Condition::Expiring,
        Some(_) => Condition::Valid,
        None if !acme.settings.is_enabled || !is_eligible(acme, host) => Condition::Off,
        None => match failure(acme, &acme.settings.certificate_name(host), now) {
            Some(_) => Condition::Failed,
            None => Condition::Pending,
        },
    }
}

/// A TXT record needs [`Action::CleanUp`]; a token goes with the same write.
fn remove_token(entry: &mut AcmeEntry) {
    entry.challenge.take_if(|challenge| matches!(challenge, AcmeChallenge::Http { .. }));
}

fn lifetime(certificate: &Certificate) -> Duration {
    certificate.not_after.since(certificate.not_before)
}

fn renew_at(entry: &AcmeEntry, certificate: &Certificate, now: Timestamp) -> Timestamp {
    // A backdated certificate must not be due on arrival.
    let obtained = entry.issued.last().copied().unwrap_or(certificate.not_before);
    let span = lifetime(certificate).min(certificate.not_after.since(obtained) * 2);
    let regular = certificate.not_after - span / 3;
    let Some((start, end)) = certificate.window else { return regular };
    // The signature makes this random, and the same for every leader.
    let thousandths =
        certificate.chain.bytes().fold(0, |sum, byte| (sum * 31 + u32::from(byte)) % 1_000);
    let suggested = start + end.since(start) / 1_000 * thousandths;
    let earliest = budget_spent_until(entry, now).unwrap_or_default().min(regular);
    suggested.min(certificate.not_after - span / 5).max(earliest)
}

fn retry_at(failure: &AcmeFailure) -> Timestamp {
    let delay = match failure.count {
        0 => Duration::ZERO,
        count => (RETRY_MIN * 4_u32.saturating_pow(count - 1)).min(RETRY_MAX),
    };
    (failure.at + delay).max(failure.retry_after.unwrap_or_default())
}

/// Until when an entry saves requests to the CA if its route returns.
fn useful_until(entry: &AcmeEntry, now: Timestamp) -> Timestamp {
    let times = [
        entry.certificate.as_ref().map(|certificate| certificate.not_after),
        entry.failure.as_ref().map(|failure| retry_at(failure) + WEEK),
        (entry.order.is_some() && entry.failure.is_none()).then_some(now),
    ];
    times.into_iter().flatten().max().unwrap_or_default()
}

#[cfg(test)]
mod tests;
