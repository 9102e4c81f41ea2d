//! Tests of the supervision of tasks.

use super::*;
use crate::metrics::Metrics;

/// Time for which a running task is observed. A task that ends is noticed without this wait.
const OBSERVATION_TIME: Duration = Duration::from_millis(300);

/// Returns the name of the first task that ends, or `None` if all tasks keep running.
async fn ended_task(query_log_writer: &QueryLogWriter, wait: Duration) -> Option<String> {
    let (updates, _queue) = mpsc::channel(1);
    let mut sources = Sources::new(updates, Arc::default());
    let mut driver_task = DriverTask { stop: CancellationToken::new(), task: tokio::spawn(std::future::pending()) };
    let (mut listeners, mut admin) = (HashMap::new(), None);
    let ended = first_ended_task(
        &mut sources,
        &mut driver_task,
        [None, None],
        &mut listeners,
        &mut admin,
        Some(query_log_writer),
    );
    tokio::time::timeout(wait, ended).await.ok()
}

#[tokio::test]
async fn a_panic_of_the_query_log_is_noticed() {
    let writer = QueryLogWriter::spawn(|_| panic!("this panic is part of the test")).unwrap();
    assert_eq!(ended_task(&writer, Duration::from_secs(30)).await.as_deref(), Some("the query log"));
    writer.stop().await;
}

#[tokio::test]
async fn the_query_log_is_started_once_and_runs_until_shutdown() {
    let log = QueryLog::new(Metrics::new());
    let config = Some(QueryLogConfig { one_in: 1, per_second: 100 });
    let mut writer = None;
    configure_query_log(&log, &mut writer, None).unwrap();
    assert!(writer.is_none(), "a disabled log needs no thread");
    // The first reload enables the log, the second one disables it, and the third one enables it again.
    for config in [config, None, config] {
        configure_query_log(&log, &mut writer, config).unwrap();
        assert_eq!(log.sampler(1).is_enabled(), config.is_some());
        let writer = writer.as_ref().expect("the writer has been started");
        assert_eq!(ended_task(writer, OBSERVATION_TIME).await, None);
    }
    writer.expect("the writer is running").stop().await;
}
