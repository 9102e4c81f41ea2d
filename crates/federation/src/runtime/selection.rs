//! Selections of objects in an API server, and the store that turns the results of their reflector into changes.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use signpost_kube::{
    ApiConnection, ApiError, CheckedClient, Collection, EncodedObject, ErrorReason, KnownVersion, ObjectName,
    Reflector, ReflectorStore,
};
use tokio::sync::watch;

use crate::model::{FEDERATION_LABEL, Json, Kind, ObjectRef, RECORD_LABEL, Revision};
use crate::request::Refusal;

/// Number of responses such as 429 or 500 that are not logged. They never end if a kind's conversion webhook is broken.
const MAX_SILENT_FAILURES: u32 = 5;

/// Objects of one kind in one API server, optionally limited by a namespace, a label or a name.
pub struct ObjectSelection {
    client: CheckedClient,
    kind: Kind,
    namespace: Option<String>,
    label: Option<String>,
    fields: Option<String>,
}

/// Complete list of the objects of an [`ObjectSelection`].
pub struct Listed<T> {
    /// `resourceVersion` of the list, or 0 if it is not a number.
    pub revision: Revision,
    pub objects: Vec<T>,
}

/// Change that a watch reports.
pub enum ObjectChange<T> {
    Listed(Listed<T>),
    Stored(T),
    /// The object with this UID was deleted, or is no longer relevant.
    Removed(ObjectRef, Arc<str>),
    /// The API server refuses to list or watch the objects.
    Refused(Refusal),
}

impl ObjectSelection {
    /// Selects all objects of `kind`.
    pub fn all(client: CheckedClient, kind: Kind) -> Self {
        Self { client, kind, namespace: None, label: None, fields: None }
    }

    /// Selects the objects of `kind` in a member cluster that have the label of `federation`.
    pub fn member(client: CheckedClient, kind: Kind, federation: &str) -> Self {
        Self { label: Some(format!("{FEDERATION_LABEL}={federation}")), ..Self::all(client, kind) }
    }

    /// Selects the ConfigMaps in which the controller keeps its own state.
    pub fn records(client: CheckedClient, namespace: &str) -> Self {
        let namespace = Some(namespace.to_owned());
        let label = Some(RECORD_LABEL.to_owned());
        Self { namespace, label, ..Self::all(client, Kind::ConfigMap) }
    }

    /// Selects the single Namespace `name`.
    pub fn namespace(client: CheckedClient, name: &str) -> Self {
        Self { fields: Some(format!("metadata.name={name}")), ..Self::all(client, Kind::Namespace) }
    }

    /// Lists the objects once. `read` converts each object into a `T`, or returns `None` to skip it.
    pub async fn list<T>(&self, read: impl Fn(Json<'_>) -> Option<T>) -> Result<Listed<T>, ApiError> {
        self.confirm_identity().await?;
        let api = self.client.api();
        let mut objects = Vec::new();
        let list = api.list(self.collection(), Some(api.timing().page_size), |object| {
            if let Some(object) = self.parse(&object).and_then(&read) {
                objects.push(object);
            }
            Ok(())
        });
        let version = list.await?;
        Ok(Listed { revision: version.parse().unwrap_or_default(), objects })
    }

    /// Lists and then watches the objects forever, passing the list and each change to `emit`. `read` converts an object,
    /// or returns `None` to skip it. A signal on `restart` causes a new list. `server` names the API server in logs.
    pub async fn watch<T>(
        &self,
        server: &str,
        mut restart: watch::Receiver<()>,
        read: impl Fn(Json<'_>) -> Option<T>,
        emit: impl FnMut(ObjectChange<T>),
    ) {
        let store = ChangeStore { selection: self, server, read, emit: Mutex::new(emit), failures: AtomicU32::new(0) };
        let api = self.client.api();
        let collection = self.collection();
        loop {
            restart.mark_unchanged();
            // Each kind has its own retry delays, so that a broken custom resource does not delay the others.
            let connection = ApiConnection::new(Arc::clone(api), |_| {});
            let scopes = [(collection.namespace, KnownVersion::default())];
            tokio::select! {
                biased;
                // This also drops an unfinished list, which may be from before a restore.
                Ok(()) = restart.changed() => {}
                () = Reflector::new(&connection, &store, collection, &[], scopes, api.timing().page_size).run() => {}
            }
        }
    }

    fn collection(&self) -> Collection<'_> {
        Collection {
            is_namespaced: self.kind.resource().is_namespaced,
            namespace: self.namespace.as_deref(),
            label: self.label.as_deref(),
            fields: self.fields.as_deref(),
            checks_list_kind: !matches!(self.kind, Kind::Other(_)),
            ..Collection::new(self.kind.api_version(), self.kind.name(), self.kind.plural())
        }
    }

    async fn confirm_identity(&self) -> Result<(), ApiError> {
        self.client.confirm_identity().await.map_err(|error| match error.code() {
            // This status would mean that the member lacks the kind, and so has no such objects.
            Some(404) => ApiError::unexpected("the namespace kube-system", "status 404"),
            _ => error,
        })
    }

    /// Returns the content of an object, or `None` if it is nested too deeply.
    fn parse<'o>(&self, object: &'o EncodedObject) -> Option<Json<'o>> {
        match serde_json::from_slice(object.bytes()) {
            Ok(content) => Some(content),
            Err(error) => {
                let ObjectName { name, namespace } = object.name().unwrap_or_default();
                tracing::warn!(kind = self.kind.name(), namespace, name, %error, "ignoring an object");
                None
            }
        }
    }
}

/// Store that converts each object with `read`, and passes it on to `emit`.
struct ChangeStore<'a, R, E> {
    selection: &'a ObjectSelection,
    server: &'a str,
    read: R,
    emit: Mutex<E>,
    /// Number of responses such as 429 or 500 since the last success.
    failures: AtomicU32,
}

impl<R, E> ChangeStore<'_, R, E> {
    fn emit<T>(&self, change: ObjectChange<T>)
    where
        E: FnMut(ObjectChange<T>),
    {
        let mut emit = self.emit.lock().unwrap_or_else(PoisonError::into_inner);
        emit(change);
    }
}

impl<T, R: Fn(Json<'_>) -> Option<T>, E: FnMut(ObjectChange<T>)> ReflectorStore for ChangeStore<'_, R, E> {
    type List = Vec<T>;

    /// The controller's restore guard needs the first older list. The next one may have passed the old version already.
    const ACCEPTS_OLDER_LISTS: bool = true;

    fn collect(&self, list: &mut Vec<T>, object: &EncodedObject) -> Result<(), String> {
        if let Some(object) = self.selection.parse(object).and_then(&self.read) {
            list.push(object);
        }
        Ok(())
    }

    async fn replace(&self, objects: Vec<T>, versions: &[String], _is_resync: bool) {
        self.emit(ObjectChange::Listed(Listed { revision: versions[0].parse().unwrap_or_default(), objects }));
    }

    async fn store(&self, object: &EncodedObject) -> Result<(), ApiError> {
        // An object that `read` skips may have been relevant before this change.
        let Some(read) = self.selection.parse(object).and_then(&self.read) else { return self.delete(object).await };
        self.emit(ObjectChange::Stored(read));
        Ok(())
    }

    async fn delete(&self, object: &EncodedObject) -> Result<(), ApiError> {
        let Some(ObjectName { name, namespace }) = object.name() else { return Ok(()) };
        let Some(uid) = object.uid() else { return Ok(()) };
        self.emit(ObjectChange::Removed(ObjectRef::new(self.selection.kind, &namespace, &name), uid.into()));
        Ok(())
    }

    fn report_error(&self, error: &ApiError, is_repeated: bool) {
        if let Some(refusal) = refusal(self.selection.kind, error) {
            self.emit(ObjectChange::Refused(refusal));
        }
        let is_logged = match error.code() {
            // Missing kinds and expired versions belong to normal operation.
            Some(404 | 410) => false,
            Some(429 | 500..) => self.failures.fetch_add(1, Ordering::Relaxed) == MAX_SILENT_FAILURES,
            Some(_) => !is_repeated,
            // Connection errors are logged once for the API server, and not for each kind.
            None => !is_repeated && error.reason() == ErrorReason::Protocol,
        };
        if is_logged {
            let server = self.server;
            let kind = self.selection.kind.name();
            let error = error.to_string();
            tracing::warn!(server, kind, error, "cannot watch objects, retrying");
        }
    }

    fn report_recovery(&self) {
        self.failures.store(0, Ordering::Relaxed);
    }

    async fn confirm_identity(&self) -> Result<(), ApiError> {
        self.selection.confirm_identity().await
    }
}

/// Returns the reason for which the API server refuses to list `kind`, or `None` for any other error.
pub fn refusal(kind: Kind, error: &ApiError) -> Option<Refusal> {
    match error.code()? {
        403 => Some(Refusal::Forbidden),
        // Every cluster has the known kinds, so a 404 for them comes from a proxy.
        404 if matches!(kind, Kind::Other(_)) => Some(Refusal::UnknownKind),
        _ => None,
    }
}
