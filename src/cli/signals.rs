//! Signals that end a command which runs credential plugins. `signpost serve` and `signpost federate` handle signals
//! themselves.

use std::io;
use std::thread;

use tokio::runtime::Builder;
use tokio::signal::unix::{SignalKind, signal};

use signpost_kube::kill_plugins;

/// Kills the credential plugins when SIGINT, SIGTERM or SIGHUP ends the program. A plugin has its own process group, so
/// Ctrl-C in a terminal does not reach it. `advice` is then printed as an error, if there is any.
pub fn kill_plugins_on_signals(advice: Option<&'static str>) -> io::Result<()> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let kinds = [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()];
    let [mut interrupt, mut terminate, mut hangup] = {
        let _context = runtime.enter();
        let [interrupt, terminate, hangup] = kinds.map(signal);
        [interrupt?, terminate?, hangup?]
    };
    let run = move || {
        let kind = runtime.block_on(async {
            tokio::select! {
                _ = interrupt.recv() => SignalKind::interrupt(),
                _ = terminate.recv() => SignalKind::terminate(),
                _ = hangup.recv() => SignalKind::hangup(),
            }
        });
        kill_plugins();
        advice.into_iter().for_each(|advice| eprintln!("\nsignpost: {advice}"));
        // Shells report a program that a signal has ended in the same way.
        std::process::exit(128 + kind.as_raw_value())
    };
    // The thread runs until the end of the program.
    thread::Builder::new().name("signals".to_owned()).spawn(run)?;
    Ok(())
}
