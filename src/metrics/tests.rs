use super::*;

fn outcome(rcode: RcodeClass, view: ViewClass, truncated: bool) -> AnswerOutcome {
    let has_valid_cookie = false;
    let is_limited = false;
    AnswerOutcome { rcode, view, truncated, fails_open: truncated, has_valid_cookie, is_limited }
}

#[track_caller]
fn assert_line(text: &str, line: &str) {
    assert!(text.lines().any(|l| l == line), "no line {line:?} in\n{text}");
}

#[test]
fn udp_and_tcp_counters_are_summed() {
    let metrics = Metrics::new();
    let mut a = metrics.udp_worker();
    let mut b = metrics.udp_worker();
    a.count_answer(outcome(RcodeClass::NoError, ViewClass::External, false), 0);
    b.count_answer(outcome(RcodeClass::NoError, ViewClass::External, true), 0);
    b.count_answer(outcome(RcodeClass::NxDomain, ViewClass::Internal, false), 0);
    a.count_drop(DropReason::Response);
    metrics.tcp().count_drop(DropReason::Response);
    b.count_datagram_drop(DatagramDrop::Oversized);
    b.count_send_error();
    metrics.tcp().count_answer(Protocol::Plain, outcome(RcodeClass::Refused, ViewClass::External, false), 0);
    let text = metrics.text().unwrap();
    assert_line(&text, r#"signpost_queries_total{rcode="NOERROR",transport="udp",view="external",zone="none"} 2"#);
    assert_line(&text, r#"signpost_queries_total{rcode="NXDOMAIN",transport="udp",view="internal",zone="none"} 1"#);
    assert_line(&text, r#"signpost_queries_total{rcode="REFUSED",transport="tcp",view="external",zone="none"} 1"#);
    assert_line(&text, r#"signpost_queries_total{rcode="SERVFAIL",transport="tcp",view="internal",zone="none"} 0"#);
    assert_line(&text, r#"signpost_answers_truncated_total{transport="udp",view="external"} 1"#);
    assert_line(&text, r#"signpost_answers_failed_open_total{transport="udp",view="external"} 1"#);
    assert_line(&text, r#"signpost_queries_dropped_total{cause="response"} 2"#);
    assert_line(&text, r#"signpost_queries_dropped_total{cause="oversized"} 1"#);
    assert_line(&text, "signpost_udp_send_errors_total 1");
    assert_line(&text, concat!(r#"signpost_build_info{version=""#, env!("CARGO_PKG_VERSION"), r#""} 1"#));
}

#[test]
fn zones_without_a_free_label_are_counted_as_other() {
    let metrics = Metrics::new();
    let mut worker = metrics.udp_worker();
    let labels: Vec<u8> = (0..20).map(|n| metrics.zone_label(&format!("z{n}."))).collect();
    assert_eq!((labels[0], labels[13], labels[14], labels[19]), (1, 14, 15, 15));
    assert_eq!(metrics.zone_label("z13."), 14, "a zone keeps its label");
    for &zone in &labels {
        worker.count_answer(outcome(RcodeClass::NoError, ViewClass::External, false), zone);
    }
    worker.record_duration(3, Duration::from_micros(5));
    metrics.tcp().record_duration(Protocol::Plain, 1, Duration::from_secs(9));
    metrics.logged_queries.increment(QueryLogResult::Dropped);
    let text = metrics.text().unwrap();
    let line = |zone: &str, count| {
        format!(r#"signpost_queries_total{{rcode="NOERROR",transport="udp",view="external",zone="{zone}"}} {count}"#)
    };
    for (zone, count) in [("none", 0), ("z0.", 1), ("z13.", 1), ("other", 6)] {
        assert_line(&text, &line(zone, count));
    }
    assert_line(&text, r#"signpost_answer_duration_seconds_bucket{transport="udp",le="0.000004"} 0"#);
    assert_line(&text, r#"signpost_answer_duration_seconds_bucket{transport="udp",le="0.000008"} 3"#);
    assert_line(&text, r#"signpost_answer_duration_seconds_count{transport="tcp"} 1"#);
    assert_line(&text, r#"signpost_answer_duration_seconds_sum{transport="tcp"} 9"#);
    assert_line(&text, r#"signpost_query_log_queries_total{result="lost"} 1"#);
}

#[test]
fn the_counts_of_an_ended_worker_stay() {
    let metrics = Metrics::new();
    let mut worker = metrics.udp_worker();
    worker.count_answer(outcome(RcodeClass::NoData, ViewClass::External, false), 0);
    let line = r#"signpost_queries_total{rcode="NODATA",transport="udp",view="external",zone="none"} 1"#;
    assert_line(&metrics.text().unwrap(), line);
    drop(worker);
    assert_line(&metrics.text().unwrap(), line);
    assert!(lock(&metrics.udp).workers.is_empty());
}

#[test]
fn open_and_closed_connections_are_counted() {
    let metrics = Metrics::new();
    metrics.tcp().connection_opened();
    metrics.tcp().connection_opened();
    metrics.tcp().connection_closed(CloseReason::Evicted);
    metrics.tcp().count_client_limit_close();
    metrics.config_reloads.increment(ReloadResult::Rejected);
    let text = metrics.text().unwrap();
    assert_line(&text, "signpost_tcp_connections 1");
    assert_line(&text, r#"signpost_tcp_connections_closed_total{cause="evicted"} 1"#);
    assert_line(&text, r#"signpost_tcp_connections_closed_total{cause="client_limit"} 1"#);
    assert_line(&text, r#"signpost_config_reloads_total{result="rejected"} 1"#);
    assert_line(&text, r#"signpost_config_reloads_total{result="applied"} 0"#);
}

#[test]
fn the_metrics_of_clusters_are_read_on_every_scrape() {
    let metrics = Metrics::new();
    let durations = Arc::<Histogram>::default();
    let scrapes = AtomicU64::new(7);
    metrics.set_cluster_metrics(durations.clone(), move || {
        let mut scrape = Scrape::default();
        scrape.counter("scrapes_total", "Scrapes.", &[], scrapes.fetch_add(1, Relaxed));
        scrape.gauge("age_seconds", "Age.", &[("kind", "b"), ("cluster", "a")], Duration::from_millis(1500));
        scrape.gauge("timestamp_seconds", "Time.", &[], 1_700_000_000_i64);
        scrape
    });
    assert_line(&metrics.text().unwrap(), "scrapes_total 7");
    durations.add(2, Duration::from_micros(3));
    let text = metrics.text().unwrap();
    assert!(text.contains("# HELP scrapes_total Scrapes.\n# TYPE scrapes_total counter\nscrapes_total 8\n"), "{text}");
    assert_line(&text, "# TYPE age_seconds gauge");
    assert_line(&text, r#"age_seconds{cluster="a",kind="b"} 1.5"#);
    assert_line(&text, "timestamp_seconds 1700000000");
    assert_line(&text, r#"signpost_update_duration_seconds_bucket{le="0.000002"} 0"#);
    assert_line(&text, r#"signpost_update_duration_seconds_bucket{le="0.000004"} 2"#);
    assert_line(&text, r#"signpost_update_duration_seconds_bucket{le="+Inf"} 2"#);
    assert_line(&text, "signpost_update_duration_seconds_count 2");
    assert_line(&text, "signpost_update_duration_seconds_sum 0.000006");
}

#[test]
fn label_indices_match_the_label_order() {
    assert_eq!(RcodeClass::LABELS[RcodeClass::BadCookie.index()], "BADCOOKIE");
    assert_eq!(CloseReason::LABELS[CloseReason::Shutdown.index()], "stop");
    assert_eq!((Transport::Udp.index(), Transport::Tcp.index()), (0, 1));
}
