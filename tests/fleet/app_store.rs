//! A store in the CasaOS format, behind nginx on the lab's LAN.

use std::{
    fs,
    path::PathBuf,
    process::{Child, Stdio},
};

use serde_json::{Value, json};

use crate::{computer::Computer, lab::Lab};

/// The second port is another origin, which no node may be sent to.
const CONFIG: &str = "daemon off; master_process off; pid nginx.pid; events {}
http {
    access_log access.log;
    client_body_temp_path temp; proxy_temp_path temp; fastcgi_temp_path temp;
    uwsgi_temp_path temp; scgi_temp_path temp;
    server {
        listen 10.67.0.200:8088;
        root www;
        location /slow/ { limit_rate 100; }
        rewrite ^/moved/(.*) /$1 redirect;
        rewrite ^/away/(.*) http://10.67.0.200:8089/$1 redirect;
    }
    server { listen 10.67.0.200:8089; root www; access_log other.log; }
}";
/// One transparent pixel.
const ICON: &[u8] =
    b"\x89PNG\r\n\x1a\n\0\0\0\rIHDR\0\0\0\x01\0\0\0\x01\x08\x06\0\0\0\x1f\x15\xc4\x89\
    \0\0\0\nIDATx\x9cc\0\x01\0\0\x05\0\x01\r\n-\xb4\0\0\0\0IEND\xaeB`\x82";

/// The store is unreachable once this is dropped.
pub(crate) struct AppStore {
    directory: PathBuf,
    server: Child,
}

impl AppStore {
    /// Starts an empty store, and makes it the lab's only source, `test`.
    pub(crate) fn start(lab: &Lab) -> Self {
        let directory = lab.directory().join("store");
        fs::create_dir_all(&directory).unwrap();
        fs::write(directory.join("nginx.conf"), CONFIG).unwrap();
        let program = std::env::var("BRAMBLE_NGINX").expect("tests/run sets BRAMBLE_NGINX");
        let mut nginx = Computer::attach(lab).command(&program);
        nginx.args(["-e", "error.log", "-c", "nginx.conf", "-p"]).arg(&directory);
        let store = Self { server: nginx.stdout(Stdio::null()).spawn().unwrap(), directory };
        store.write_index(&[]);
        let credit = json!({"version": 2, "name": "Test Store", "maintainer": "Example", "url": "https://example.org"});
        store.write("store.json", credit.to_string());
        // It writes this file after it has opened its ports.
        lab.wait("nginx listens", || store.directory.join("nginx.pid").exists());
        lab.bramble(&["settings", "set", &format!("apps.sources=test={}/index.json", store.url())]);
        store
    }

    /// The directory that it serves.
    pub(crate) fn root(&self) -> PathBuf {
        self.directory.join("www")
    }

    pub(crate) fn url(&self) -> String {
        "http://10.67.0.200:8088".to_owned()
    }

    /// The number of requests so far.
    pub(crate) fn requests(&self) -> usize {
        fs::read_to_string(self.directory.join("access.log")).unwrap().lines().count()
    }

    pub(crate) fn write(&self, path: &str, content: impl AsRef<[u8]>) {
        let path = self.root().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }

    /// Replaces the index. As in a mirror, its `base_url` names another server.
    pub(crate) fn write_index(&self, apps: &[Value]) {
        let index = json!({"version": 2, "base_url": "http://10.67.0.200:8089", "apps": apps});
        self.write("index.json", index.to_string());
    }

    /// Adds or replaces the entry `org.example.NAME`.
    pub(crate) fn publish(&self, name: &str, compose: &str) {
        self.publish_with(name, compose, json!({}));
    }

    /// Publishes an entry with other fields in the index.
    pub(crate) fn publish_with(&self, name: &str, compose: &str, fields: Value) {
        let directory = format!("apps/org.example.{name}");
        let details =
            json!({"description": format!("All about {name}."), "update_at": "2024-05-06"});
        self.write(&format!("{directory}/docker-compose.yml"), compose);
        self.write(&format!("{directory}/meta.json"), details.to_string());
        self.write(&format!("{directory}/icon.png"), ICON);
        let mut listing = listing(name);
        listing.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        let index = fs::read(self.root().join("index.json")).unwrap();
        let mut index: Value = serde_json::from_slice(&index).unwrap();
        let apps = index["apps"].as_array_mut().unwrap();
        apps.retain(|app| app["id"] != listing["id"]);
        apps.push(listing);
        self.write_index(apps);
    }
}

impl Drop for AppStore {
    fn drop(&mut self) {
        let _ = self.server.kill();
        let _ = self.server.wait();
        let _ = fs::remove_file(self.directory.join("nginx.pid"));
    }
}

/// An entry of the index.
pub(crate) fn listing(name: &str) -> Value {
    let id = format!("org.example.{name}");
    json!({
        "id": id,
        "title": name,
        "tagline": "An application for the tests of the catalogue",
        "category": "Utilities",
        "developer": "Example",
        "architectures": ["amd64", "arm64"],
        "icon": format!("/apps/{id}/icon.png"),
        "compose_url": format!("/apps/{id}/docker-compose.yml"),
        "meta_url": format!("/apps/{id}/meta.json"),
    })
}
