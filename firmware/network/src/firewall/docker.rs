//! Exempts Bramble's interfaces from the `FORWARD` policy that dockerd sets for its own purposes.
//!
//! The exemption is the last rule, so it overrides only the policy. It is not made on a host with
//! ufw or a default-deny input chain, where the policy is probably the administrator's.

use std::io;

use super::{
    program,
    table::{Packet, Table, Tool, Verdict},
};

const CHAIN: &str = "BRAMBLE-FORWARD";
const RULES: [&str; 9] = [
    // Docker's own rules decide what reaches its containers.
    "-o docker+ -j RETURN",
    "-o br-+ -j RETURN",
    "-i brv-+ -j ACCEPT",
    "-i bramble0 -j ACCEPT",
    "-i bramble1 -j ACCEPT",
    "-m conntrack ! --ctstate RELATED,ESTABLISHED,DNAT -j RETURN",
    "-o brv-+ -j ACCEPT",
    "-o bramble0 -j ACCEPT",
    "-o bramble1 -j ACCEPT",
];
/// A port that a firewall has no reason to name.
const UNUSED_PORT: u16 = 4;

pub(super) const NOTICE: &str = "Bramble exempts its containers and published ports from dockerd's \
    FORWARD policy, with the iptables chain BRAMBLE-FORWARD; all other rules still apply";

pub(super) fn is_exempt(table: &Table) -> bool {
    table.chains.contains_key(CHAIN)
}

pub(super) fn needs_exemption(table: &Table, uplink: &str) -> bool {
    let unsolicited = Packet {
        from: uplink,
        to: None,
        protocol: "tcp",
        port: Some(UNUSED_PORT),
        is_translated: false,
    };
    table.chains.contains_key("DOCKER")
        && table.chains.get("FORWARD").is_some_and(|chain| chain.drops_by_default)
        && !table.has_ufw()
        && !table.drops(&unsolicited).is_some_and(|it| it.is_certain || it.is_policy)
}

/// The `iptables` arguments that add, repair or remove the exemption.
pub(super) fn plan(table: &Table, is_wanted: bool) -> Vec<String> {
    let jump = Verdict::Jump(CHAIN.to_owned());
    let forward = table.chains.get("FORWARD").map(|it| it.rules.as_slice()).unwrap_or_default();
    let jumps = forward.iter().filter(|rule| rule.verdict == jump).count();
    let is_last = jumps == 1 && forward.last().is_some_and(|rule| rule.verdict == jump);
    let is_complete = table.chains.get(CHAIN).is_some_and(|it| it.rules.len() == RULES.len());
    if is_wanted && is_last && is_complete {
        return Vec::new();
    }
    let mut commands = vec![format!("-D FORWARD -j {CHAIN}"); jumps];
    if is_exempt(table) && !(is_wanted && is_complete) {
        commands.extend([format!("-F {CHAIN}"), format!("-X {CHAIN}")]);
    }
    if is_wanted && !is_complete {
        commands.push(format!("-N {CHAIN}"));
        commands.extend(RULES.map(|rule| format!("-A {CHAIN} {rule}")));
    }
    commands.extend(is_wanted.then(|| format!("-A FORWARD -j {CHAIN}")));
    commands
}

/// Returns whether rules changed.
pub(super) async fn reconcile(table: &Table, uplink: &str, is_running: bool) -> io::Result<bool> {
    let Tool::Iptables(iptables) = table.tool else { return Ok(false) };
    let is_wanted = is_running && needs_exemption(table, uplink);
    let commands = plan(table, is_wanted);
    if commands.is_empty() {
        return Ok(false);
    }
    match is_wanted {
        true => tracing::warn!("{NOTICE}"),
        false => tracing::info!("removing the iptables chain {CHAIN}"),
    }
    for command in commands {
        let arguments: Vec<&str> = ["-w"].into_iter().chain(command.split(' ')).collect();
        program::run(iptables, &arguments).await?;
    }
    Ok(true)
}
