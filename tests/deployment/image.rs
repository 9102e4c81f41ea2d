//! Tests of the container image: its contents and metadata, and the program running in the image's root file
//! system. No registry is contacted.

use std::fs;
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::{Value, json};
use signpost_testkit::cluster::{Cluster, User};
use signpost_testkit::dig::{Dig, sorted_addresses};
use signpost_testkit::image::Image;
use signpost_testkit::process::{Process, ProcessOptions};
use signpost_testkit::resolvers::{DnsServer, DnsServerConfig};
use signpost_testkit::signpost::{ZONE, http_get};
use signpost_testkit::{check_equal, free_port, loopback, wait_for};

const DEADLINE: Duration = Duration::from_secs(60);
/// User ID in the image, as in the chart.
const USER: u32 = 65532;
/// Loopback address that no other test uses, for a name server on port 53.
const RESOLVER: &str = "127.53.7.11";

/// Image with its metadata and its files.
struct MountedImage {
    config: Value,
    /// Path of the root file system.
    root: PathBuf,
    _image: Image,
}

impl MountedImage {
    fn build() -> MountedImage {
        let image = Image::signpost("localhost/signpost:test");
        let inspected = image.buildah(&["inspect", "--type", "image", &image.name]);
        let inspected: Value = serde_json::from_str(&inspected).expect("buildah writes JSON");
        let container = image.buildah(&["from", &image.name]);
        let root = PathBuf::from(image.buildah(&["mount", container.trim()]).trim());
        MountedImage { config: inspected["OCIv1"]["config"].clone(), root, _image: image }
    }
}

/// Returns all files below a directory.
fn files(root: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut folders = vec![root.to_owned()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder).expect("the directory is readable") {
            let path = entry.expect("the directory is readable").path();
            if path.is_dir() { folders.push(path) } else { found.push(path) }
        }
    }
    found
}

#[test]
#[ignore = "slow: run `make release-check`"]
fn the_program_runs_in_an_image_without_other_files() {
    let is_root = fs::metadata("/proc/self").is_ok_and(|own| std::os::unix::fs::MetadataExt::uid(&own) == 0);
    assert!(is_root, "this test mounts file systems and listens on port 53; run it as root");
    let image = MountedImage::build();
    check_contents(&image);

    // The kubeconfig has the name of the API server, and the load balancer only has a host name. A name
    // server in /etc/resolv.conf knows both. The C library resolves the first one, and Signpost's own
    // resolver the second one.
    let cluster = Cluster::start("imaged");
    cluster.apply(
        "apiVersion: v1\nkind: Service\nmetadata: {name: cart, namespace: default}\nspec: {type: LoadBalancer, ports: [{port: 80}]}\n",
    );
    let ingress = r#"{"status":{"loadBalancer":{"ingress":[{"hostname":"lb.my-cloud.com"}]}}}"#;
    cluster.kubectl(&["patch", "service", "cart", "--subresource=status", "--type=merge", "-p", ingress]);
    let names = ". 60 SOA ns. host. 1 3600 600 86400 60\n. 60 NS ns.\nns. 60 A 127.0.0.1\n\
                 kubernetes.default.svc. 60 A 127.0.0.1\nlb.my-cloud.com. 60 A 104.16.1.1\n";
    let _resolver = DnsServer::start_at(&DnsServerConfig::Nsd { zone: ".", text: names }, RESOLVER);

    // A Pod adds mounts to the image, and the kubelet adds resolv.conf.
    let directory = tempfile::tempdir().expect("a temporary directory");
    let root = directory.path().join("root");
    let state = root.join("var/lib/signpost");
    let (port, admin) = write_pod_files(&root, &image, &cluster);
    chown(&state, Some(USER), Some(USER)).expect("we are root");
    // Everything is read-only except for one mount, and the program cannot gain privileges.
    let script = "mount --make-rprivate / && mount --bind \"$1\" \"$1\" && \
                  for d in null random urandom; do mount --bind /dev/$d \"$1/dev/$d\"; done && \
                  mount --bind \"$1/var/lib/signpost\" \"$1/var/lib/signpost\" && \
                  mount -o remount,bind,ro \"$1\" && exec setpriv --no-new-privs chroot --userspec=\"$2:$2\" --groups= \"$1\" \
                  /signpost serve --config /etc/signpost/signpost.yaml";
    let folder = root.display().to_string();
    let user = USER.to_string();
    let words = ["--mount", "setpriv", "--pdeathsig", "KILL", "sh", "-c", script, "sh", &folder, &user];
    let process = Process::start(ProcessOptions {
        name: "image",
        program: Path::new("unshare"),
        arguments: words.map(String::from).to_vec(),
        directory: directory.path(),
        namespace: None,
    });

    let dig = Dig::at(loopback(port));
    wait_for("an answer that depends on both names", DEADLINE, || {
        process.check_running().unwrap_or_else(|ended| panic!("{ended}"));
        check_equal(dig.address_set(&format!("cart.default.{ZONE}"), "A")?, sorted_addresses(&["104.16.1.1"]))
            .map_err(|error| format!("{error}; {}", process.log()))
    });
    let tcp = dig.clone().with("+tcp").address_set(&format!("cart.default.{ZONE}"), "A").expect("an answer");
    assert_eq!(tcp, sorted_addresses(&["104.16.1.1"]));
    let ready = http_get(loopback(admin), "/readyz").expect("the admin address answers");
    assert!(ready.starts_with("HTTP/1.1 200 "), "{ready}");

    check_confinement(&process);
    wait_for("a snapshot in the writable directory", DEADLINE, || match files(&state).as_slice() {
        [] => Err(process.log()),
        some => check_equal(some.iter().any(|file| file.ends_with("state/imaged.snapshot")), true),
    });

    let ended = process.terminate(Duration::from_secs(20));
    assert!(ended.success(), "{ended}: {}", process.log());
}

/// Checks the files of the image, and the metadata on which the chart relies.
fn check_contents(image: &MountedImage) {
    assert_eq!(image.config["User"], format!("{USER}:{USER}"));
    assert_eq!(image.config["Entrypoint"], json!(["/signpost"]));
    assert_eq!(image.config["ExposedPorts"], json!({"8053/tcp": {}, "8053/udp": {}, "8055/tcp": {}}));
    let labels = &image.config["Labels"];
    assert_eq!(labels["org.opencontainers.image.version"], env!("CARGO_PKG_VERSION"));
    assert_eq!(labels["org.opencontainers.image.licenses"], env!("CARGO_PKG_LICENSE"));
    assert_eq!(labels["org.opencontainers.image.description"], env!("CARGO_PKG_DESCRIPTION"));
    assert_eq!(files(&image.root), [image.root.join("signpost")], "the image contains other files");
    let mode = fs::metadata(image.root.join("signpost")).expect("the file exists").permissions().mode();
    assert_eq!(mode & 0o777, 0o755);
}

/// Writes the file system of a Pod to `root`. Returns the DNS port and the admin port of its configuration.
fn write_pod_files(root: &Path, image: &MountedImage, cluster: &Cluster) -> (u16, u16) {
    for folder in ["etc/signpost", "var/lib/signpost", "dev"] {
        fs::create_dir_all(root.join(folder)).expect("the directory is writable");
    }
    fs::copy(image.root.join("signpost"), root.join("signpost")).expect("the file can be copied");
    // The OCI runtime specification requires these devices in every container.
    for device in ["null", "random", "urandom"] {
        fs::write(root.join("dev").join(device), "").expect("the directory is writable");
    }
    fs::write(root.join("etc/resolv.conf"), format!("nameserver {RESOLVER}\n")).expect("the directory is writable");
    let kubeconfig = fs::read_to_string(cluster.kubeconfig_for(User::Reader)).expect("the file exists");
    let authority = kubeconfig.split("certificate-authority: '").nth(1).and_then(|rest| rest.split('\'').next());
    fs::copy(authority.expect("a file"), root.join("etc/signpost/authority.crt")).expect("the file can be copied");
    let kubeconfig = kubeconfig
        .replace(&cluster.address.to_string(), &format!("kubernetes.default.svc:{}", cluster.address.port()))
        .replace(authority.expect("a file"), "/etc/signpost/authority.crt");
    assert!(kubeconfig.contains("https://kubernetes.default.svc:"), "{kubeconfig}");
    let zone = format!("$ORIGIN {ZONE}.\n@ 60 SOA ns1 host 1 3600 600 86400 60\n@ 60 NS ns1\nns1 60 A 127.0.0.1\n");
    let port = free_port();
    let admin = free_port();
    let config = format!(
        "zones: [{{name: {ZONE}, file: federation.zone}}]\n\
         clusters: [{{name: imaged, region: here, kubeconfig: {{file: /etc/signpost/kubeconfig}}}}]\n\
         listeners: [{{addresses: ['127.0.0.1:{port}'], view: external}}]\nadmin: {{address: '127.0.0.1:{admin}'}}\n\
         state: {{directory: /var/lib/signpost/state}}\n"
    );
    for (name, text) in [("kubeconfig", &kubeconfig), ("federation.zone", &zone), ("signpost.yaml", &config)] {
        let file = root.join("etc/signpost").join(name);
        fs::write(&file, text).expect("the directory is writable");
        fs::set_permissions(&file, fs::Permissions::from_mode(0o644)).expect("the file is writable");
    }
    for folder in [root, &root.join("etc"), &root.join("etc/signpost"), &root.join("var"), &root.join("var/lib")] {
        fs::set_permissions(folder, fs::Permissions::from_mode(0o755)).expect("the file is writable");
    }
    (port, admin)
}

/// Checks the user, privileges, libraries and mounts of the process.
fn check_confinement(process: &Process) {
    let status = fs::read_to_string(format!("/proc/{}/status", process.id())).expect("the process is running");
    let field = |name: &str| {
        let line = status.lines().find(|line| line.starts_with(name)).unwrap_or_else(|| panic!("{name}: {status}"));
        line.split_whitespace().skip(1).collect::<Vec<_>>().join(" ")
    };
    let four = [USER.to_string(), USER.to_string(), USER.to_string(), USER.to_string()].join(" ");
    assert_eq!((field("Name:"), field("Uid:"), field("Gid:")), ("signpost".to_owned(), four.clone(), four));
    assert_eq!((field("CapEff:"), field("NoNewPrivs:")), ("0000000000000000".to_owned(), "1".to_owned()));
    let maps = fs::read_to_string(format!("/proc/{}/maps", process.id())).expect("the process is running");
    assert!(maps.contains("/signpost\n") && !maps.contains(".so"), "the program uses a shared library: {maps}");
    let mounts = fs::read_to_string(format!("/proc/{}/mounts", process.id())).expect("the process is running");
    let options = |at: &str| {
        mounts.lines().find(|line| line.split(' ').nth(1) == Some(at)).and_then(|line| line.split(' ').nth(3))
    };
    assert!(options("/").is_some_and(|options| options.starts_with("ro")), "{mounts}");
}
