use bramble_control::images::ensure_local;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::fixture::World;

fn context(files: &[(&str, &str)]) -> Vec<u8> {
    let mut archive = tar::Builder::new(Vec::new());
    for (path, content) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        header.set_mode(0o644);
        archive.append_data(&mut header, path, content.as_bytes()).expect("in-memory write");
    }
    archive.into_inner().expect("in-memory write")
}

fn lines(body: &[u8]) -> Vec<Value> {
    let text = std::str::from_utf8(body).expect("valid UTF-8");
    text.lines().map(|line| serde_json::from_str(line).expect("valid JSON")).collect()
}

#[tokio::test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
async fn a_built_image_is_tagged_and_can_be_inspected() {
    let world = World::new(1);
    let node = world.node(1);
    let file = "FROM scratch\nARG V=1\nENV A=$V\nLABEL a=b\nCMD [\"/program\"]\n";
    let query = "/build?version=1&t=mine&t=mine:2&rm=1&memory=0&ulimits=null&buildargs=%7B%22V%22%3A%222%22%7D\
                 &labels=%7B%22c%22%3A%22it%27s+%24A%22%7D&cpusetcpus=&networkmode=default&shmsize=0";
    let built = node.send("POST", query, context(&[("Dockerfile", file)])).await;
    let messages = lines(&built.body);
    assert_eq!(built.status, 200, "{messages:?}");
    assert_eq!(messages[0]["stream"], "Step 1/6 : FROM scratch\n");
    let output_lines: Vec<_> = messages.iter().filter_map(|line| line["stream"].as_str()).collect();
    assert!(
        output_lines
            .ends_with(&["Successfully tagged mine:2\n", "Successfully tagged mine:latest\n"]),
        "{output_lines:?}"
    );
    let id = messages.iter().find_map(|line| line["aux"]["ID"].as_str()).expect("a valid ID");
    let inspected = node.get("/images/mine:2/json").await.json();
    assert_eq!(inspected["Id"], id);
    let config = &inspected["Config"];
    assert_eq!(config["Labels"], json!({"a": "b", "c": "it's $A"}));
    assert!(config["Env"].as_array().expect("a JSON array").contains(&json!("A=2")), "{config}");

    let quiet = format!("{query}&q=1");
    let again = node.send("POST", &quiet, context(&[("Dockerfile", file)])).await;
    assert_eq!(lines(&again.body), [json!({"stream": format!("{id}\n")})], "every step is cached");
    let pruned = node.post("/build/prune", &Value::Null).await.json();
    assert_eq!(pruned["CachesDeleted"].as_array().map(Vec::len), Some(5), "{pruned}");
}

#[tokio::test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
async fn a_build_uses_a_base_image_from_another_node() {
    let (world, _directories) = World::with_disks(3);
    let file = context(&[("Dockerfile", "FROM scratch\nENV A=1\n")]);
    assert_eq!(world.node(1).send("POST", "/build?t=base", file).await.status, 200);
    let file = context(&[("Dockerfile", "FROM base\nLABEL b=c\n")]);
    let built = world.node(2).send("POST", "/build?t=app", file).await;
    let messages = lines(&built.body);
    assert!(
        messages.iter().any(|line| line["stream"] == "Successfully tagged app:latest\n"),
        "{messages:?}"
    );
    assert!(!String::from_utf8_lossy(&built.body).contains("Pulling"), "{messages:?}");
    let inspected = world.node(2).get("/images/base/json?node=board2").await.json();
    assert_eq!(inspected["Config"]["Env"][1], "A=1", "{inspected}");
    // Fetch the image the way container creation does.
    assert!(ensure_local(&world.control(3), "app").await.is_some());
    assert_eq!(world.node(3).get("/images/app/json?node=board3").await.status, 200);
    // A tag moved on another node replaces both a fetched copy and a locally built image.
    let file = context(&[("Dockerfile", "FROM scratch\nENV A=2\n")]);
    assert_eq!(world.node(1).send("POST", "/build?t=base", file).await.status, 200);
    let newer = ensure_local(&world.control(1), "base").await;
    assert_eq!(ensure_local(&world.control(2), "base").await, newer);
    let file = context(&[("Dockerfile", "FROM scratch\nENV A=3\n")]);
    assert_eq!(world.node(2).send("POST", "/build?t=base", file).await.status, 200);
    let newest = ensure_local(&world.control(2), "base").await;
    assert_ne!(newest, newer);
    assert_eq!(ensure_local(&world.control(1), "base").await, newest);
}

/// Serves files over HTTP.
async fn serve(files: &'static [(&str, &[(&str, &str)])]) -> std::net::SocketAddr {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("bind a port");
    let address = listener.local_addr().expect("a valid address");
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut request = vec![0; 4_096];
            let count = stream.read(&mut request).await.expect("a valid request");
            let request = String::from_utf8_lossy(&request[..count]).into_owned();
            let path = request.split(' ').nth(1).unwrap_or_default();
            let found = files.iter().find(|(known, _)| *known == path);
            let (status, body) = match found {
                // Serve a single unnamed file as it is, and named files as an archive.
                Some((_, [("", text)])) => (200, text.as_bytes().to_vec()),
                Some((_, files)) => (200, context(files)),
                None => (404, Vec::new()),
            };
            let head = format!("HTTP/1.1 {status} x\r\nContent-Length: {}\r\n\r\n", body.len());
            let response = [head.into_bytes(), body].concat();
            stream.write_all(&response).await.expect("send the response");
        }
    });
    address
}

#[tokio::test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
async fn a_remote_context_is_fetched() {
    let world = World::new(1);
    let address = serve(&[
        ("/file", &[("", "FROM scratch\nLABEL of=file\n")]),
        ("/context.tar", &[("Dockerfile", "FROM scratch\nLABEL of=archive\n")]),
        (
            "/me/app/archive/v1.tar.gz",
            &[
                ("app-1/part/Dockerfile", "FROM scratch\nCOPY a /\nLABEL of=git\n"),
                ("app-1/part/a", "b"),
            ],
        ),
    ])
    .await;
    for (path, label) in
        [("file", "file"), ("context.tar", "archive"), ("me/app.git%23v1:part", "git")]
    {
        let query = format!("/build?t=mine&remote=http://{address}/{path}");
        let built = world.node(1).send("POST", &query, Vec::new()).await;
        assert_eq!(built.status, 200, "{}", String::from_utf8_lossy(&built.body));
        let image = world.node(1).get("/images/mine/json").await.json();
        assert_eq!(image["Config"]["Labels"]["of"], label);
    }
    for (remote, reason) in [
        (format!("http://{address}/nothing"), "returned status 404"),
        ("git@a.b:c/d.git".to_owned(), "`git clone` it and build from the local directory"),
        ("../context".to_owned(), "invalid build context"),
    ] {
        let path = format!("/build?remote={remote}");
        let refused = world.node(1).send("POST", &path, Vec::new()).await;
        assert!(refused.message().contains(reason), "{}", refused.message());
    }
}

#[tokio::test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
async fn invalid_builds_are_rejected_with_a_reason() {
    let world = World::new(1);
    let node = world.node(1);
    for (query, files, status, reason) in [
        ("", &[("Dockerfile", "FOO bar")][..], 400, "unknown instruction: FOO"),
        ("", &[("a", "b")], 400, "Cannot locate specified Dockerfile: Dockerfile"),
        ("&dockerfile=../b", &[("a", "FROM scratch")], 400, "Cannot locate"),
        ("&target=x", &[("Dockerfile", "FROM scratch")], 400, "build target x"),
        ("&version=2", &[], 501, "DOCKER_BUILDKIT=0"),
        ("&cpusetcpus=1", &[], 501, "cpusetcpus=1"),
        ("&squash=1", &[], 501, "squash=1"),
        ("&t=Bad", &[], 400, "Bad"),
    ] {
        let path = format!("/build?{query}");
        let refused = node.send("POST", &path, context(files)).await;
        assert_eq!(refused.status, status, "{query}: {}", refused.message());
        assert!(refused.message().contains(reason), "{query}: {}", refused.message());
    }
    let file = [("Dockerfile", "FROM localhost:1/none")];
    let missing = node.send("POST", "/build?q=1", context(&file)).await;
    let messages = lines(&missing.body);
    assert_eq!(
        messages[0]["stream"],
        "Step 1/1 : FROM localhost:1/none\nPulling localhost:1/none:latest\n",
        "a quiet client gets the earlier output"
    );
    assert_eq!(messages[1]["errorDetail"]["code"], 1);
    let error = messages[1]["error"].as_str().expect("a string");
    assert!(error.contains("registry localhost:1 cannot be reached"), "{error}");
    for path in ["/grpc", "/session"] {
        assert_eq!(node.post(path, &Value::Null).await.status, 400);
    }
}
