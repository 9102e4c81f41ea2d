//! Lists of one namespace or of all namespaces, page by page.

use std::sync::atomic::Ordering;

use signpost_core::index::{LIST_FACTOR, Object, ObjectKey, ObjectKind};
use signpost_core::model::{Label, Reason};
use signpost_core::pacing::yield_if_due;
use tokio::time::Instant;

use super::{KindContext, ResourceVersion};
use crate::source::conditions::Conditions;
use crate::source::convert::Converted;
use crate::source::kube::client::{ApiError, encode_query, shorten};
use crate::source::kube::encoding::{EncodedObject, Encoding, ListDecoder};
use crate::source::kube::list::ListHead;
use crate::source::kube::resource::selector_parameter;
use crate::source::kube::vote_list::{self, VoteList};

/// Objects of one kind from all watched namespaces, collected during a list.
#[derive(Default)]
pub(super) struct ListResult {
    pub objects: Vec<Object>,
    pub keep: Vec<ObjectKey>,
    pub conditions: Conditions,
    pub votes: VoteList,
}

impl KindContext<'_> {
    /// Lists the objects of one scope (one or all namespaces). Tries the group versions of the kind until the
    /// API server has one.
    pub(super) async fn list_any_version(
        &self,
        namespace: Option<&Label>,
        page_size: Option<u32>,
        result: &mut ListResult,
    ) -> Result<ResourceVersion, ApiError> {
        let versions = self.kind.spec().group.versions.len();
        for _ in 1..versions {
            match self.list(namespace, page_size, result).await {
                Err(ApiError::Status(status)) if status.code == 404 => {
                    self.version_index.store((self.version_index() + 1) % versions, Ordering::Relaxed);
                }
                other => return other,
            }
        }
        self.list(namespace, page_size, result).await
    }

    /// Lists the objects of one scope (one or all namespaces), with all pages.
    async fn list(
        &self,
        namespace: Option<&Label>,
        page_size: Option<u32>,
        result: &mut ListResult,
    ) -> Result<ResourceVersion, ApiError> {
        let api = &self.cluster.api;
        let timing = api.timing();
        let deadline = Instant::now() + timing.list_timeout;
        let path = self.path(namespace);
        let limit = page_size.map(|size| format!("&limit={size}")).unwrap_or_default();
        let mut token: Option<String> = None;
        let mut version: Option<String> = None;
        loop {
            let next_page =
                token.as_deref().map(|token| format!("&continue={}", encode_query(token))).unwrap_or_default();
            // Without a resourceVersion parameter, the server returns the current state instead of a cached one.
            let query = format!("{next_page}{limit}{}", selector_parameter(self.kind));
            let target = format!("{path}?{}", query.trim_start_matches('&'));
            let mut body =
                api.get_accepting(&target, Encoding::accept_header(self.kind), "a list", timing.read_timeout).await?;
            let mut decoder = ListDecoder::new(body.encoding());
            while let Some(chunk) = body.next_chunk(deadline.min(Instant::now() + timing.read_timeout)).await? {
                decoder.feed(&chunk, &mut |raw| {
                    yield_if_due();
                    self.add_object(raw, result)
                })?;
            }
            let head = decoder.finish()?;
            self.check_list_type(&head)?;
            if version.get_or_insert_with(|| head.resource_version.clone()) != &head.resource_version {
                return Err(ApiError::Unexpected { expected: "pages of one version", got: head.resource_version });
            }
            match head.continue_token {
                None => return Ok(ResourceVersion(head.resource_version)),
                Some(next) if token.as_ref() == Some(&next) => {
                    return Err(ApiError::Unexpected { expected: "another page", got: "the same page".to_owned() });
                }
                next => token = next,
            }
        }
    }

    /// Checks the type of a list. A misconfigured proxy can respond with status 200 and another list.
    fn check_list_type(&self, head: &ListHead) -> Result<(), ApiError> {
        let expected = format!("{}List of {}", self.kind.name(), self.api_version());
        let got = format!("{} of {}", head.kind, head.api_version);
        if got == expected { Ok(()) } else { Err(ApiError::ListType { expected, got: shorten(&got) }) }
    }

    /// Adds an object to the list result. Only an object that cannot be parsed at all makes the list invalid.
    fn add_object(&self, raw: EncodedObject<'_>, result: &mut ListResult) -> Result<(), String> {
        // The index applies the limit, because it knows which objects are already in use. It needs some more
        // objects than the limit for that, but an endless list must not fill the memory.
        let limit = LIST_FACTOR * self.cluster.feed.limits.objects_per_cluster as usize;
        if result.objects.len() + result.keep.len() >= limit {
            return Ok(());
        }
        let reports = self.cluster.feed.status.reports();
        let is_report = self.kind == ObjectKind::HealthReport;
        let is_selected = is_report && vote_list::is_selected(reports, raw.key().as_ref());
        if is_report && !result.votes.has_space(is_selected) {
            reports.count_skipped(1);
            return Ok(());
        }
        let converted = self.convert(raw);
        result.conditions.add(self.kind, &converted);
        match converted {
            Converted::Object { object: object @ Object::Heartbeat(_), .. } => {
                reports.count_skipped(result.votes.add_heartbeat(raw.resource_version().as_deref(), object));
            }
            Converted::Object { object, .. } if is_report && !result.votes.add_report(&object, is_selected) => {
                reports.count_skipped(1);
            }
            Converted::Object { object, .. } => result.objects.push(object),
            Converted::NotExported(..) | Converted::Ignored(_) => {}
            Converted::Malformed { problem: Reason::Syntax { message }, .. } => return Err(message),
            Converted::Malformed { key, .. } => result.keep.extend(key),
        }
        Ok(())
    }
}
