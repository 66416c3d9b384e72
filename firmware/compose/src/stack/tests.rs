use std::{collections::BTreeMap, io, path::PathBuf};

use serde_json::json;

use super::*;
use crate::{Request, load};

/// Files in memory.
struct Directory(BTreeMap<&'static str, &'static str>);

impl Files for Directory {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        let text = self.0.get(path.to_str().unwrap_or_default());
        text.map(|text| text.as_bytes().to_vec()).ok_or_else(|| io::ErrorKind::NotFound.into())
    }
}

fn deploy(files: &[(&'static str, &'static str)]) -> Result<Stack, ComposeError> {
    let files = Directory(files.iter().copied().collect());
    let request = Request {
        files: vec![PathBuf::from("compose.yml")],
        directory: PathBuf::from("/lab"),
        ..Request::default()
    };
    let model = load(&request, &files)?;
    stack(&model, Path::new("/lab"), &request.environment, &files)
}

/// The request bodies of a stack's services.
fn services(stack: &Stack) -> Vec<Value> {
    stack.services.iter().map(|service| json!(service)).collect()
}

#[test]
fn a_tutorial_stack_matches_dockers_translation() {
    let text = r#"
version: "3"
services:
  web:
    image: friendlyhello
    deploy:
      replicas: 5
      restart_policy: {condition: on-failure}
      update_config: {parallelism: 2}
      resources: {limits: {cpus: "0.1", memory: 50M}}
    ports: ["80:80"]
    networks: [webnet]
  redis:
    image: redis
    ports: ["6379:6379"]
    volumes: ["/home/docker/data:/data"]
    deploy: {placement: {constraints: [node.role == manager]}}
    command: redis-server --appendonly yes
    networks: [webnet]
    depends_on: [web]
networks:
  webnet:
"#;
    let stack = deploy(&[("/lab/compose.yml", text)]).expect("valid input");
    assert_eq!((stack.name.as_str(), stack.networks.len()), ("lab", 1));
    assert_eq!(stack.networks[0].name, "lab_webnet");
    let [redis, web] = &services(&stack)[..] else { panic!("two services") };
    assert_eq!(web["Name"], "lab_web");
    assert_eq!(web["Mode"], json!({"Replicated": {"Replicas": 5}}));
    let limits = &web["TaskTemplate"]["Resources"]["Limits"];
    assert_eq!(*limits, json!({"NanoCPUs": 100_000_000, "MemoryBytes": 52_428_800}));
    assert_eq!(
        web["TaskTemplate"]["Networks"],
        json!([{"Target": "lab_webnet", "Aliases": ["web"]}])
    );
    let container = &redis["TaskTemplate"]["ContainerSpec"];
    assert_eq!(container["Args"], json!(["redis-server", "--appendonly", "yes"]));
    assert_eq!(container["Mounts"][0]["Source"], "/home/docker/data");
    assert_eq!(redis["Labels"][DEPENDS_LABEL], "lab_web=started");
    assert_eq!(
        web["UpdateConfig"],
        json!({"Parallelism": 2, "MaxFailureRatio": 0.0}),
        "the cluster sets defaults"
    );
    let steps = plan(&stack, &Existing::default(), false);
    let texts: Vec<String> = steps.iter().map(Step::to_string).collect();
    assert_eq!(
        texts,
        ["Creating network lab_webnet", "Creating service lab_redis", "Creating service lab_web"]
    );
}

#[test]
fn secrets_come_from_files_variables_and_the_file_itself() {
    let text = "
services: {db: {image: x, secrets: [password], configs: [{source: conf, target: /etc/x, mode: 0440}]}}
secrets: {password: {file: ./password.txt}}
configs: {conf: {content: 'a=${HOME_DIR:-b}'}}
";
    let files = [("/lab/compose.yml", text), ("/lab/password.txt", "geheim")];
    let stack = deploy(&files).expect("valid input");
    assert_eq!(stack.secrets[0].data, "Z2VoZWlt");
    assert_eq!(stack.configs[0].data, "YT1i");
    let container = &services(&stack)[0]["TaskTemplate"]["ContainerSpec"];
    assert_eq!(container["Secrets"][0]["File"]["Name"], "password");
    assert_eq!(container["Configs"][0]["File"]["Mode"], 0o440);
    let missing = deploy(&files[..1]).expect_err("the password is missing");
    assert!(missing.to_string().starts_with("compose.yml:3: secrets.password: "), "{missing}");
}

#[test]
fn errors_include_the_line() {
    for (text, expected) in [
        (
            "services:\n  web:\n    image: x\n    ports: [\"80:x\"]\n",
            "compose.yml:4: services.web.ports",
        ),
        ("services:\n  web:\n    user: a\n", "compose.yml:2: services.web: no image is set"),
        (
            "services:\n  web:\n    image: x\n    deploy:\n      replicas: two\n",
            "compose.yml:5: services.web.deploy.replicas: invalid value `two`: expected a number",
        ),
        (
            "services:\n  web:\n    image: x\n    networks: [none-such]\n",
            "compose.yml:4: services.web.networks: undefined network `none-such`",
        ),
        ("services:\n  web:\n    image: ${X:?say it}\n", "missing a value: say it"),
        ("services:\n  web: {image: x, healthcheck: {retries: -1}}", "services.web: retries: "),
        ("services:\n  web: {image: x, ulimits: {nofile: 1.5}}", "services.web: nofile: "),
        ("- a\n", "Compose file must be a mapping"),
        (
            "services:\n  web: nginx\n",
            "compose.yml:2: services.web: invalid value `\"nginx\"`: expected a mapping",
        ),
    ] {
        let error = deploy(&[("/lab/compose.yml", text)]).expect_err(text).to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn extends_is_resolved() {
    let base = "services: {base: {image: x, environment: {A: 1}, volumes: ['./data:/d']}}";
    let text =
        "services: {web: {extends: {file: sub/base.yml, service: base}, environment: [B=2]}}";
    let files = [("/lab/compose.yml", text), ("/lab/sub/base.yml", base)];
    let stack = deploy(&files).expect("valid input");
    let container = &services(&stack)[0]["TaskTemplate"]["ContainerSpec"];
    assert_eq!(container["Env"], json!(["A=1", "B=2"]));
    assert_eq!(container["Mounts"][0]["Source"], "/lab/sub/data");
}

#[test]
fn devices_and_privileges_become_labels() {
    let text = "
services:
  zigbee:
    image: x
    devices: ['usb:10c4:ea60:/dev/zigbee', /dev/gpiomem, '/dev/a:/dev/b:r', 'usb:1a86:7523']
    privileged: true
    pid: host
    ipc: shareable
    shm_size: 128m
    storage_opt: {size: 1G}
    security_opt: [no-new-privileges:true, 'seccomp:unconfined', 'apparmor:unconfined', 'magic:on']
  plain: {image: x, pid: 'service:zigbee'}
";
    let stack = deploy(&[("/lab/compose.yml", text)]).expect("valid input");
    let [plain, zigbee] = &services(&stack)[..] else { panic!("two services") };
    let labels = &zigbee["Labels"];
    let devices =
        "usb:10c4:ea60:/dev/zigbee:rwm /dev/gpiomem:rwm /dev/a:/dev/b:r usb:1a86:7523:rwm";
    assert_eq!(labels["bramble.devices"], devices);
    assert_eq!(
        (&labels["bramble.privileged"], &labels["bramble.pid"]),
        (&json!("true"), &json!("host"))
    );
    assert_eq!(labels.get("bramble.ipc"), None);
    let container = &zigbee["TaskTemplate"]["ContainerSpec"];
    assert_eq!(container["ShmSize"], 128 << 20);
    assert_eq!(container["StorageSize"], 1 << 30);
    let privileges = json!({"NoNewPrivileges": true, "Seccomp": {"Mode": "unconfined"}});
    assert_eq!(container["Privileges"], privileges);
    assert_eq!(plain["Labels"].get("bramble.pid"), None);
    assert_eq!(stack.warnings.len(), 2, "{:?}", stack.warnings);
}

#[test]
fn a_dependency_that_must_complete_becomes_a_job() {
    let text = "
services:
  web: {image: x, depends_on: {setup: {condition: service_completed_successfully}}}
  setup: {image: x}
  again: {image: x, restart: 'no'}
";
    let stack = deploy(&[("/lab/compose.yml", text)]).expect("valid input");
    let [again, setup, web] = &services(&stack)[..] else { panic!("three services") };
    assert_eq!(
        setup["Mode"],
        json!({"ReplicatedJob": {"MaxConcurrent": 1, "TotalCompletions": 1}})
    );
    assert_eq!(web["Mode"], json!({"Replicated": {"Replicas": 1}}));
    assert_eq!(again["TaskTemplate"]["RestartPolicy"]["Condition"], "none");
}

#[test]
fn addresses_port_ranges_and_sizes_are_translated() {
    let text = "
services:
  db:
    image: x
    ports: ['127.0.0.1:5432:5432', '8000-8002:80']
    networks: {back: {ipv4_address: 10.0.0.5}}
    shm_size: 64m
    tmpfs: '/run:size=1m,mode=700'
    imagee: y
networks: {back: }
";
    let files = Directory([("/lab/compose.yml", text)].into());
    let request = Request {
        files: vec![PathBuf::from("compose.yml")],
        directory: PathBuf::from("/lab"),
        ..Request::default()
    };
    let model = load(&request, &files).expect("valid input");
    assert_eq!(model.warnings, ["services.db.imagee is unknown and is ignored"]);
    let stack = deploy(&[("/lab/compose.yml", text)]).expect("valid input");
    assert_eq!(stack.warnings, [""; 0]);
    assert_eq!(stack.services[0].labels["bramble.host-ips"], "127.0.0.1:5432/tcp");
    assert!(stack.services[0].labels["bramble.addresses"].ends_with("10.0.0.5"));
    let ports = &stack.services[0].endpoint_spec.as_ref().expect("the endpoint is set").ports;
    assert_eq!(ports.len(), 4, "the whole range");
    let container = &services(&stack)[0]["TaskTemplate"]["ContainerSpec"];
    assert_eq!(container["ShmSize"], 64 << 20);
    assert_eq!(
        container["Mounts"][0]["TmpfsOptions"],
        json!({"SizeBytes": 1 << 20, "Mode": 0o700})
    );
}

#[test]
fn small_files_beside_the_compose_file_become_configs() {
    let text = "
services:
  web:
    image: x
    configs: [site.conf]
    volumes:
      - ./site.conf:/etc/site.conf:ro
      - ./run.sh:/run.sh
      - /lab/empty.json:/empty.json
      - /lab/data:/data
      - /etc/localtime:/etc/localtime:ro
  other: {image: x, volumes: ['./site.conf:/other']}
configs: {site.conf: {content: own}}
";
    let files = [
        ("/lab/compose.yml", text),
        ("/lab/site.conf", "listen 80"),
        ("/lab/run.sh", "#!/bin/sh"),
        ("/lab/empty.json", ""),
        ("/etc/localtime", "UTC"),
    ];
    let stack = deploy(&files).expect("valid input");
    let access = |_: &Path| Some(Access { mode: 0o750, user: 7, group: 8 });
    let stack = stack.with_mounted_files(&Directory(files.into()), access).expect("readable files");
    let names: Vec<_> = stack.configs.iter().map(|it| it.name.as_str()).collect();
    assert_eq!(names, ["lab_site.conf", "lab_site.conf-2", "lab_run.sh"]);
    assert_eq!(stack.configs[1].data, "bGlzdGVuIDgw");
    let [other, web] = [0, 1].map(|it| json!(stack.services[it].task_template.container_spec));
    let sources = web["Mounts"].as_array().into_iter().flatten().map(|it| it["Source"].as_str());
    let kept = ["/lab/empty.json", "/lab/data", "/etc/localtime"].map(Some);
    assert_eq!(sources.collect::<Vec<_>>(), kept);
    let script = json!({"Name": "/run.sh", "UID": "7", "GID": "8", "Mode": 0o750});
    assert_eq!(
        web["Configs"][2],
        json!({"ConfigID": "", "ConfigName": "lab_run.sh", "File": script})
    );
    assert_eq!(other["Configs"][0]["ConfigName"], "lab_site.conf-2");
    assert_eq!(stack.warnings.len(), 2, "{:?}", stack.warnings);
    assert!(stack.warnings[1].contains("run.sh is sent as a config"));
}

#[test]
fn relative_paths_are_normalized_from_the_main_compose_file() {
    let main = "
include: [db/compose.yml]
services:
  web:
    image: x
    volumes: ['./a/../data/:/a', '../up:/b', '.:/c', '/lab/x:/d', {type: bind, source: y, target: /e}]
";
    let included = "services: {db: {image: x, volumes: ['./data:/data']}}";
    let stack = deploy(&[("/lab/compose.yml", main), ("/lab/db/compose.yml", included)]).unwrap();
    let expected = json!({
        "/lab": ".", "/lab/data": "./data", "/lab/db/data": "./db/data", "/lab/y": "./y", "/up": "../up",
    });
    assert_eq!(json!(stack.relative_paths), expected);
}

#[test]
fn a_subpath_reaches_the_mount() {
    let text = "
services:
  web: {image: x, volumes: [{type: volume, source: data, target: /d, volume: {subpath: a}}]}
volumes: {data: }
";
    let stack = deploy(&[("/lab/compose.yml", text)]).expect("a valid file");
    let container = &services(&stack)[0]["TaskTemplate"]["ContainerSpec"];
    assert_eq!(container["Mounts"][0]["VolumeOptions"]["Subpath"], "a");
}

/// Translates a Compose file with one service.
fn only_service(text: &'static str) -> Result<ServiceSpec, ComposeError> {
    Ok(deploy(&[("/lab/compose.yml", text)])?.services.remove(0))
}

#[test]
fn an_empty_entrypoint_clears_that_of_the_image() {
    for (text, expected) in [
        ("services: {a: {image: a, command: run, entrypoint: ['']}}", &[""][..]),
        ("services: {a: {image: a, command: run, entrypoint: []}}", &[""]),
        ("services: {a: {image: a, command: run, entrypoint: ''}}", &[""]),
        ("services: {a: {image: a, command: run, entrypoint: null}}", &[]),
        ("services: {a: {image: a, command: run}}", &[]),
        ("services: {a: {image: a, command: run, entrypoint: sh -c}}", &["sh", "-c"]),
    ] {
        let container = only_service(text).expect(text).task_template.container_spec;
        assert_eq!(container.command, expected, "{text}");
        assert_eq!(container.args, ["run"], "{text}");
    }
    let stack =
        deploy(&[("/lab/compose.yml", "services: {a: {image: a, entrypoint: []}}")]).unwrap();
    assert!(stack.services[0].task_template.container_spec.command.is_empty());
    assert_eq!(
        stack.warnings,
        ["services.a: an empty `entrypoint` is ignored without a `command`"]
    );
}

/// A difference would restart the tasks when an unchanged file is deployed after an update.
#[test]
fn a_service_equals_the_request_of_the_first_release() {
    let text = "
services:
  web:
    image: whoami
    command: serve --port 80
    environment: {A: one}
    ports: ['8080:80']
    restart: on-failure:3
    mem_limit: 64m
    ulimits: {nofile: 1024}
    tmpfs: /run:size=1m
    healthcheck: {test: check, interval: 5s}
    volumes: ['data:/data']
    deploy: {update_config: {delay: 2s}}
volumes: {data: {}}
";
    let labels = json!({STACK_LABEL: "lab"});
    let container = json!({
        "Image": "whoami", "Args": ["serve", "--port", "80"], "Labels": labels, "Env": ["A=one"],
        "Hosts": [], "Secrets": [], "Configs": [], "Privileges": {},
        "Healthcheck": {"Test": ["CMD-SHELL", "check"], "Interval": 5_000_000_000_u64},
        "Ulimits": [{"Name": "nofile", "Soft": 1024, "Hard": 1024}],
        "Mounts": [
            {
                "Type": "volume", "Source": "lab_data", "Target": "/data", "ReadOnly": false,
                "VolumeOptions": {"Labels": labels},
            },
            {"Type": "tmpfs", "Target": "/run", "TmpfsOptions": {"SizeBytes": 1_048_576, "Mode": 0}},
        ],
    });
    let port = json!({
        "Protocol": "tcp", "TargetPort": 80, "PublishedPort": 8080, "PublishMode": "ingress",
    });
    let released = json!({
        "Name": "lab_web",
        "Labels": {STACK_LABEL: "lab", IMAGE_LABEL: "whoami"},
        "TaskTemplate": {
            "ContainerSpec": container,
            "Resources": {
                "Limits": {"NanoCPUs": 0, "MemoryBytes": 67_108_864},
                "Reservations": {"NanoCPUs": 0, "MemoryBytes": 0},
            },
            "Placement": {"Constraints": [], "Preferences": [], "MaxReplicas": 0},
            "Networks": [{"Target": "lab_default", "Aliases": ["web"]}],
            "RestartPolicy": {"Condition": "on-failure", "MaxAttempts": 3},
        },
        "Mode": {"Replicated": {"Replicas": 1}},
        "EndpointSpec": {"Mode": "", "Ports": [port]},
        "UpdateConfig": {"Parallelism": 1, "Delay": 2_000_000_000},
    });
    let released: ServiceSpec = serde_json::from_value(released).expect("a valid request");
    assert_eq!(only_service(text), Ok(released));
}

#[test]
fn a_misspelt_key_that_locates_data_is_refused() {
    for (service, volume, intended) in [
        ("volume: ['./data:/data']", "", "volumes"),
        ("Volumes: ['./data:/data']", "", "volumes"),
        ("mounts: ['./data:/data']", "", "volumes"),
        ("deploy: {volumes: ['./data:/data']}", "", "services.db.volumes"),
        ("volumes: ['data:/data']", "device: /dev/sda1", "driver_opts.device"),
        ("volumes-from: [other]", "", "volumes_from"),
        ("volumes: [{type: volume, src: data, target: /data}]", "", "source"),
        ("volumes: ['data:/data']", "extrenal: true", "external"),
        ("volumes: ['data:/data']", "driver-opts: {type: nfs}", "driver_opts"),
        ("volumes: ['data:/data']", "driver_opts: {replica: 2, size: 1g}", "replicas"),
        ("volumes: ['data:/data']", "driver_opts: {replicas: 2, Size: 1g}", "size"),
        ("volumes: ['data:/data']", "driver_opts: {type: nfs, devcie: ':/x'}", "device"),
        ("volumes: ['data:/data']", "driver_opts: {type: none, options: bind}", "o"),
    ] {
        let text =
            format!("services:\n  db: {{image: db, {service}}}\nvolumes: {{data: {{{volume}}}}}");
        let error = deploy(&[("/lab/compose.yml", text.leak())]).unwrap_err().to_string();
        assert!(error.contains(&format!("did you mean `{intended}`?")), "{error}");
    }
}

#[test]
fn all_uses_of_variables_share_one_budget() {
    let variables: &str = format!("A=0123456789\n{}", "A=$A$A\n".repeat(15)).leak();
    for setting in ["env_file: .env", "label_file: .env", "environment: [A]", "command: [$A]"] {
        let load = |count: u32| {
            let services = (0..count).map(|it| format!("s{it}: {{image: db, {setting}}}"));
            let text = format!("services: {{{}}}", Vec::from_iter(services).join(", "));
            deploy(&[("/lab/compose.yml", text.leak()), ("/lab/.env", variables)]).map(drop)
        };
        load(2).unwrap();
        assert!(load(150).unwrap_err().to_string().contains("more than 4 MiB"), "{setting}");
    }
}

#[test]
fn services_that_need_one_node_get_their_roles() {
    let (host, gateway) =
        ("image: a, network_mode: host", "image: a, extra_hosts: ['h:host-gateway']");
    let routed = "image: a, labels: [traefik.enable=true]";
    for (one, other, expected) in [
        (host, gateway, ["host", "host"]),
        (host, "image: a", ["", ""]),
        (gateway, gateway, ["", ""]),
        ("image: 'traefik:v3'", routed, ["proxy", "backend"]),
        ("image: traefik", "image: a, volumes: ['/run/docker.sock:/s']", ["proxy", "proxy"]),
        ("image: traefik/whoami", "image: a, labels: [traefik.enable=false]", ["", ""]),
        ("image: a, environment: [TRAEFIK_PROVIDERS_DOCKER=true]", "image: a", ["proxy", ""]),
        ("image: traefik, command: --providers.docker.swarmMode", routed, ["", "backend"]),
        ("image: traefik, deploy: {labels: [bramble.colocate=none]}", host, ["none", ""]),
    ] {
        let text = format!("services: {{a: {{{one}}}, b: {{{other}}}}}");
        let stack = deploy(&[("/lab/compose.yml", text.leak())]).unwrap();
        let roles = stack.services.iter().map(|it| it.labels.get("bramble.colocate"));
        assert_eq!(
            Vec::from_iter(roles.map(|it| it.map_or("", String::as_str))),
            expected,
            "{one}"
        );
    }
}
