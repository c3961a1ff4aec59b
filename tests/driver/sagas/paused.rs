//! Sagas under the paused clock of tokio.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use quorate::driver::sagas::{Saga, Setup, Status};

use super::*;

fn paused(test: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build();
    runtime.unwrap().block_on(test);
}

#[test]
fn sleeps_and_timeouts_take_virtual_time() {
    paused(async {
        let calls = Arc::new(AtomicU32::new(0));
        let hang_once = move |_: Step<u32>| {
            let is_first = calls.fetch_add(1, Ordering::Relaxed) == 0;
            async move {
                if is_first {
                    std::future::pending::<()>().await;
                }
                Ok::<(), Failure>(())
            }
        };
        let saga =
            Saga::new("trial").sleep("wait", HOUR).pivot("remind", hang_once).blocking_retriable("log", done);
        let directory = tempfile::tempdir().unwrap();
        let sagas = Setup::new().on_tokio().with(&saga).open(&directory).unwrap();

        let began = tokio::time::Instant::now();
        let report = tokio::time::timeout(2 * HOUR, sagas.run(&saga, "a", &1)).await.unwrap().unwrap();
        assert_eq!(report.status(), Status::Completed);
        // The hour, and the timeout of one minute. The step on a thread takes no time.
        assert_eq!(began.elapsed().as_secs() / 60, 61);
        sagas.shutdown();
        sagas.join_async().await.unwrap();
    });
}
