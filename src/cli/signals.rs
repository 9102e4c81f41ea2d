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
    let runtime_context = runtime.enter();
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut hangup = signal(SignalKind::hangup())?;
    drop(runtime_context);

    // The thread runs until the end of the program.
    thread::Builder::new().name("signals".to_owned()).spawn(move || {
        let kind = runtime.block_on(async {
            tokio::select! {
                _ = interrupt.recv() => SignalKind::interrupt(),
                _ = terminate.recv() => SignalKind::terminate(),
                _ = hangup.recv() => SignalKind::hangup(),
            }
        });
        kill_plugins();
        if let Some(advice) = advice {
            eprintln!("\nsignpost: {advice}");
        }
        // Shells report a program that a signal has ended in the same way.
        std::process::exit(128 + kind.as_raw_value())
    })?;
    Ok(())
}
