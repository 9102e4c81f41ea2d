//! Users of a cluster, their tokens and their kubeconfigs.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::loopback;

/// User of a kubeconfig.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum User {
    Admin,
    /// User with the permissions that Signpost needs. The ClusterRoleBinding `reader` grants them, and tests
    /// can delete it.
    Reader,
    /// User with the permissions that an instance needs to read this cluster and to write votes to it.
    Voter,
    /// Authenticated user without permissions.
    Unprivileged,
}

impl User {
    const ALL: [User; 4] = [User::Admin, User::Reader, User::Voter, User::Unprivileged];

    pub(super) fn name(self) -> &'static str {
        match self {
            User::Admin => "admin",
            User::Reader => "reader",
            User::Voter => "voter",
            User::Unprivileged => "unprivileged",
        }
    }

    fn group(self) -> &'static str {
        match self {
            User::Admin => "system:masters",
            User::Reader | User::Voter | User::Unprivileged => "members",
        }
    }
}

pub(super) fn kubeconfig_path(directory: &Path, user: User) -> PathBuf {
    directory.join(format!("{}.kubeconfig", user.name()))
}

pub(super) fn token(user: User) -> String {
    format!("{}-token", user.name())
}

pub(super) fn write_credentials(directory: &Path, name: &str, port: u16) {
    let key = directory.join("service-accounts.pem");
    let output =
        Command::new("openssl").args(["ecparam", "-name", "prime256v1", "-genkey", "-noout", "-out"]).arg(key).output();
    assert!(output.is_ok_and(|o| o.status.success()), "openssl (package openssl) failed to create a key");
    let tokens: Vec<String> =
        User::ALL.iter().map(|&u| format!("{},{1},{1},{2}\n", token(u), u.name(), u.group())).collect();
    fs::write(directory.join("tokens.csv"), tokens.concat()).expect("the directory is writable");
    for user in User::ALL {
        write_kubeconfig(&kubeconfig_path(directory, user), directory, name, loopback(port), user);
    }
}

pub(super) fn write_kubeconfig(path: &Path, directory: &Path, name: &str, address: SocketAddr, user: User) {
    // The API server creates this file at its first start. It also contains the certificate authority.
    let authority = directory.join("certificates/apiserver.crt");
    let text = format!(
        "apiVersion: v1
kind: Config
clusters: [{{name: {name}, cluster: {{server: 'https://{address}', certificate-authority: '{}'}}}}]
users: [{{name: {user}, user: {{token: {}}}}}]
contexts: [{{name: {name}, context: {{cluster: {name}, user: {user}}}}}]
current-context: {name}
",
        authority.display(),
        token(user),
        user = user.name(),
    );
    fs::write(path, text).expect("the directory is writable");
}
