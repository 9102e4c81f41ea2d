use super::*;

fn key(n: usize) -> FederatedKey {
    format!("{}/s{n}", ["shop", "web"][n % 2]).parse().unwrap()
}

fn service(key: &FederatedKey) -> ServiceSummary {
    let key = key.as_service().unwrap();
    let n: usize = key.name.as_str()[1..].parse().unwrap();
    let backend =
        |cluster: &str, state| BackendSummary { cluster: cluster.to_owned(), state, ..BackendSummary::default() };
    let mut clusters =
        vec![backend("a", if n.is_multiple_of(10) { ServiceState::Drained } else { ServiceState::Healthy })];
    if n.is_multiple_of(100) {
        clusters.push(backend("b", ServiceState::Down));
    }
    let state = clusters.iter().map(|backend| backend.state).min().unwrap();
    ServiceSummary {
        namespace: Some(key.namespace.to_string()),
        name: key.name.to_string(),
        omissions: vec![],
        name_state: Some(if n.is_multiple_of(10) { NameState::FailedOver } else { NameState::Serving }),
        state,
        clusters,
    }
}

/// Searches 1,000 exported services and one that is not exported.
async fn search(filter: ServiceFilter) -> Result<ServicePage, ServiceFilterError> {
    let list_keys = |scope| async move {
        let mut keys: Vec<FederatedKey> = (0..1_000).map(key).collect();
        keys.sort();
        keys.extend((scope == ServiceScope::All).then(|| key(1_000)));
        Some(keys)
    };
    ServicePage::search(&filter, list_keys, |keys| async move { Some(keys.iter().map(service).collect()) }).await
}

fn names(services: &[ServiceSummary]) -> Vec<String> {
    services.iter().map(|service| format!("{}.{}", service.name, service.namespace.as_ref().unwrap())).collect()
}

#[tokio::test]
async fn services_are_found_by_name_state_and_cluster() {
    let find = async |filter: ServiceFilter| search(filter).await.unwrap();
    let filter = |search: &str, state: Option<&str>, cluster: Option<&str>, offset, limit| ServiceFilter {
        search: search.to_owned(),
        state: state.map(str::to_owned),
        cluster: cluster.map(str::to_owned),
        name_state: None,
        offset,
        limit,
    };
    let all = find(ServiceFilter::default()).await;
    assert_eq!((all.total, all.matching, all.complete, all.services.len()), (1_000, 1_000, true, 100));
    assert_eq!(all.services[0].namespace.as_deref(), Some("shop"));
    // A search covers services that are not exported, too.
    let some = find(filter("S99", None, None, 0, None)).await;
    assert_eq!((some.total, some.matching), (1_001, 11));
    assert_eq!(names(&find(filter("s1000", None, None, 0, None)).await.services), ["s1000.shop"]);
    assert_eq!(find(filter("", Some("notExported"), None, 0, None)).await.total, 1_001);
    let both = find(filter("s99.w", None, None, 0, None)).await;
    assert_eq!(names(&both.services), ["s99.web"]);
    assert_eq!(find(filter("web", None, None, 0, Some(1))).await.matching, 500);
    let unhealthy = find(filter("", Some("unhealthy"), None, 0, None)).await;
    assert_eq!((unhealthy.matching, unhealthy.services.len()), (100, 100));
    let serving = ServiceFilter { name_state: Some(NameState::Serving), ..ServiceFilter::default() };
    assert_eq!(find(serving).await.matching, 900);
    // A service with one cluster down and one drained matches both states.
    assert_eq!(find(filter("", Some("drained"), None, 0, None)).await.matching, 100);
    assert_eq!(find(filter("", Some("down"), None, 0, None)).await.matching, 10);
    assert_eq!(find(filter("", None, Some("b"), 0, None)).await.matching, 10);
    assert_eq!(find(filter("", None, Some("nowhere"), 0, None)).await.matching, 0);
    let [first, second] = [0, 5].map(|offset| filter("", Some("down"), None, offset, Some(5)));
    let pages = [names(&find(first).await.services), names(&find(second).await.services)].concat();
    assert_eq!(pages, names(&find(filter("", Some("down"), None, 0, None)).await.services));
}

#[tokio::test]
async fn invalid_filters_are_rejected() {
    let error = async |filter: ServiceFilter| search(filter).await.unwrap_err().to_string();
    let misspelt = ServiceFilter { state: Some("dwon".to_owned()), ..ServiceFilter::default() };
    let names =
        "unhealthy, down, notReady, suspect, overloaded, drained, draining, healthy, withheld, rejected, notExported";
    assert_eq!(error(misspelt).await, format!("state \"dwon\" is unknown: use {names}"));
    let limit = ServiceFilter { limit: Some(501), ..ServiceFilter::default() };
    assert_eq!(error(limit).await, "limit 501 is out of range (1 to 500)");
    for name in ServiceState::VARIANTS {
        assert_eq!(serde_json::to_value(name.parse::<ServiceState>().unwrap()).unwrap(), *name);
    }
}
