//! Generates Compose files from realistic keys and values.

use std::fmt::Write;

/// Service keys and candidate values, each as one line of YAML.
const SERVICE: &[(&str, &[&str])] = &[
    ("annotations", &["{a: b}", "[a=b, c=d]"]),
    ("cap_add", &["[NET_ADMIN, ALL]", "[NET_ADMIN, NET_ADMIN]"]),
    ("cap_drop", &["[MKNOD]"]),
    ("attach", &["true", "false"]),
    (
        "build",
        &[
            ".",
            "{context: ./web, args: {A: 1}, target: last}",
            "{context: ., dockerfile: Other, args: [A=1, B]}",
        ],
    ),
    ("cgroup_parent", &["m-executor"]),
    ("cpu_shares", &["73"]),
    ("cpuset", &["0-1"]),
    (
        "command",
        &["redis-server --appendonly yes", "[a, b c]", "'sh -c \"echo a b\"'", "null", "''", "[]"],
    ),
    ("container_name", &["one", "two"]),
    ("cpus", &["0.5", "'1.5'", "2"]),
    (
        "depends_on",
        &[
            "[other]",
            "{other: {condition: service_healthy}}",
            "{other: {condition: service_started, restart: true}}",
            "{other: {condition: service_completed_successfully, required: false}}",
        ],
    ),
    ("devices", &["['/dev/ttyUSB0:/dev/ttyUSB0']", "['/dev/a:/dev/b:r']", "[/dev/video0]"]),
    ("dns", &["1.1.1.1", "[1.1.1.1, 8.8.8.8]"]),
    ("dns_search", &["example.com", "[a.example, b.example]"]),
    ("domainname", &["home"]),
    ("entrypoint", &["/start.sh", "[/bin/sh, -c]", "null"]),
    (
        "environment",
        &[
            "{A: 1, B: two, C: null, D: true}",
            "[A=1, B, 'C=a=b']",
            "{A: 1.50, B: '1.50'}",
            "{A: '${NONE:-x}', B: \"$$HOME\", C: '${NONE}'}",
            "{A: 0x1F, B: 010, C: 1e3, D: 1_000, E: yes, F: ~}",
            // No dates: Docker expands them to `2026-12-22 00:00:00 +0000 UTC`, which users never
            // intend.
            "{A: 12:30, B: .5, C: +1, D: -0, E: 0o17}",
            "{A: ''}",
            "[]",
        ],
    ),
    ("expose", &["[3306]", "['80', 8080]"]),
    ("extra_hosts", &["['a:1.2.3.4', 'b=5.6.7.8']", "{a: 1.2.3.4}"]),
    ("group_add", &["[dialout, 20]"]),
    (
        "healthcheck",
        &[
            "{test: curl -f localhost, interval: 1m30s, timeout: 10s, retries: 3}",
            "{disable: true}",
            "{test: [CMD, 'true'], start_period: 40s}",
            "{test: [NONE]}",
        ],
    ),
    ("hostname", &["web-1"]),
    ("init", &["true", "false"]),
    ("ipc", &["host"]),
    ("labels", &["{a: b, c: 1}", "[a=b, c]", "{a: null}"]),
    ("logging", &["{driver: json-file, options: {max-size: 10m, max-file: '3'}}"]),
    ("mem_limit", &["50M", "1.5g", "1024", "0"]),
    ("network_mode", &["host", "none"]),
    (
        "networks",
        &[
            "[front]",
            "{front: {aliases: [x, y]}, back: null}",
            "{front: {ipv4_address: 10.0.0.5}}",
            "{front: {priority: 10}, back: {aliases: [db]}}",
        ],
    ),
    ("oom_score_adj", &["-500"]),
    ("pid", &["host"]),
    ("pids_limit", &["100"]),
    (
        "ports",
        &[
            "['80:80']",
            "[8080, '127.0.0.1:81:80/udp']",
            "['3000-3002:4000-4002']",
            "[{target: 80, published: 8081, mode: host}]",
            "['9000-9010:90']",
            "['53:53/udp', '53:53/tcp']",
            "['${PORT:-8088}:80']",
            "[{target: 80, published: '8080'}]",
        ],
    ),
    ("privileged", &["true"]),
    ("platform", &["linux/arm64"]),
    ("profiles", &["[]"]),
    ("pull_policy", &["always", "if_not_present"]),
    ("read_only", &["true", "false"]),
    ("restart", &["always", "'no'", "on-failure:3", "unless-stopped"]),
    ("secrets", &["[key]", "[{source: key, target: /etc/key, mode: 0440, uid: '33'}]"]),
    ("configs", &["[conf]", "[{source: conf, target: /etc/conf}]"]),
    ("security_opt", &["['no-new-privileges:true']"]),
    ("scale", &["2"]),
    ("shm_size", &["64m", "'128m'"]),
    ("stdin_open", &["true"]),
    ("stop_grace_period", &["30s", "1m", "500ms"]),
    ("stop_signal", &["SIGINT"]),
    ("sysctls", &["{net.core.somaxconn: 1024}", "[net.ipv4.ip_forward=1]"]),
    ("tmpfs", &["/run", "[/run, '/tmp:size=64m']"]),
    ("tty", &["true"]),
    ("ulimits", &["{nofile: 65535}", "{nofile: {soft: 1024, hard: 2048}, nproc: 10}"]),
    ("user", &["'1000:1000'", "root", "'33'"]),
    (
        "volumes",
        &[
            "['data:/data']",
            "['./here:/there:ro']",
            "[/anonymous]",
            "['data:/data:nocopy']",
            "[{type: bind, source: /a, target: /b, read_only: true}]",
            "[{type: tmpfs, target: /t, tmpfs: {size: 1m}}]",
            "['/a:/b', 'data:/b']",
            "['~/x:/y']",
        ],
    ),
    ("working_dir", &["/srv"]),
    (
        "deploy",
        &[
            "{replicas: 3, resources: {limits: {cpus: '0.1', memory: 50M}}}",
            "{mode: global, placement: {constraints: [node.role == manager]}}",
            "{update_config: {parallelism: 2, delay: 10s, order: start-first, failure_action: rollback}}",
            "{restart_policy: {condition: on-failure, delay: 5s, max_attempts: 3, window: 120s}}",
            "{labels: {a: b}, endpoint_mode: dnsrr, placement: {preferences: [{spread: node.labels.zone}], max_replicas_per_node: 2}}",
            "{resources: {reservations: {memory: 20M, cpus: 0.25}, limits: {pids: 10}}}",
        ],
    ),
];

/// Invalid settings.
const INVALID: &[&str] = &[
    "depends_on: [missing]",
    "networks: [none-such]",
    "ports: ['80:x']",
    "volumes: [none-such:/data]",
    "secrets: [none-such]",
    "environment: 5",
];

/// Other top-level keys.
const TOP_LEVEL: &[(&str, &[&str])] = &[
    ("name", &["shop", "my_shop-2"]),
    ("version", &["'3'", "\"3.8\""]),
    ("x-notes", &["{a: [1, 2]}"]),
];

/// A seeded xorshift generator.
struct Rng(u64);

impl Rng {
    fn below(&mut self, limit: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        usize::try_from(self.0 % limit as u64).expect("the value fits")
    }

    fn choose<'a>(&mut self, all: &[&'a str]) -> &'a str {
        all[self.below(all.len())]
    }
}

/// Deterministically generates a file with one service per seed.
pub(crate) fn file(seeds: &[u64]) -> String {
    let rng = |seed: u64| Rng(seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1);
    let mut text = String::new();
    let mut rest = rng(seeds[0] + 1_000_000);
    for (key, values) in TOP_LEVEL {
        if rest.below(4) == 0 {
            let _ = writeln!(text, "{key}: {}", rest.choose(values));
        }
    }
    text.push_str("services:\n  other: {image: redis}\n");
    for (number, seed) in seeds.iter().enumerate() {
        let _ = writeln!(text, "  web-{number}:\n    image: nginx");
        let mut rng = rng(*seed);
        let mut keys: Vec<usize> =
            (0..1 + rng.below(7)).map(|_| rng.below(SERVICE.len())).collect();
        keys.sort_unstable();
        keys.dedup();
        for (key, values) in keys.into_iter().map(|key| SERVICE[key]) {
            let _ = writeln!(text, "    {key}: {}", rng.choose(values));
        }
        if rng.below(24) == 0 {
            let _ = writeln!(text, "    {}", rng.choose(INVALID));
        }
    }
    text.push_str(rest.choose(&[
        "networks: {front: null, back: {internal: true}}\n",
        "networks: {front: {driver: overlay, ipam: {config: [{subnet: 10.9.0.0/24}]}}, back: {external: true}}\n",
        "networks: {front: {attachable: true, labels: [a=b]}, back: {name: own}}\n",
    ]));
    text.push_str(rest.choose(&[
        "volumes: {data: null}\n",
        "volumes: {data: {external: true}}\n",
        "volumes: {data: {driver: local, driver_opts: {type: nfs, device: ':/x'}}}\n",
    ]));
    text.push_str("secrets: {key: {file: ./key.txt}}\n");
    text.push_str(
        rest.choose(&[
            "configs: {conf: {content: 'a: $$b'}}\n",
            "configs: {conf: {file: ./conf}}\n",
        ]),
    );
    text
}
