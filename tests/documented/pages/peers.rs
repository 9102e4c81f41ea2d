//! Steps of `docs/peers.md`.

use super::Step;
use crate::walkthrough::{Outcome, Walkthrough, contains};

pub const STEPS: &[Step] = &[
    Step::example("# all-peers.yaml", |w, example| {
        w.machine().write("all-peers.yaml", &with_keys(w, example)?);
        Ok(())
    }),
    // Earlier pages have created the same objects without Helm.
    Step::command(
        "helm --kube-context berlin upgrade --install signpost config/helm/signpost --namespace signpost \
         --values all-peers.yaml --set cluster=berlin",
    )
    .run_as(
        "helm template signpost config/helm/signpost --namespace signpost --values all-peers.yaml \
         --set cluster=berlin | kubectl --context berlin apply --dry-run=server -f -",
    )
    .check_output(|_, output| contains(output, "service/signpost-peer created")),
    Step::example("clusters:", |w, example| w.write_config_with("peers.yaml", &with_keys(w, example)?)),
];

/// Replaces the placeholders by the public keys of the files that the page has created.
fn with_keys(w: &Walkthrough, example: &str) -> Outcome<String> {
    ["berlin", "oregon"].into_iter().try_fold(example.to_owned(), |text, cluster| {
        let key = w.machine().run(&format!("signpost keys peer {cluster}-peer.key"))?;
        Ok(text.replace(&format!("{}-KEY", cluster.to_uppercase()), key.trim()))
    })
}
