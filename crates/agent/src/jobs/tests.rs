//! Tests the guards of a host. A caller checks some of them too, but its view can be out of date.

use super::*;
use quorate_base::store::memory::MemoryStore;
use quorate_exchange::jobs::{Outcome, VERSION};

/// The jobs of a host that takes any job.
fn jobs(state_dir: &Path) -> Jobs {
    Jobs {
        store: Arc::new(MemoryStore::new()),
        host: HostName::parse("h1").unwrap(),
        state_dir: state_dir.into(),
        follows: true,
        noop: false,
        pause: watch::channel(None).1,
    }
}

fn job(task: Task) -> Job {
    Job { v: VERSION, id: JobId::new(0, 1), by: "ann".into(), task, force: false, drain: false }
}

fn command() -> Task {
    Task::Command { words: vec!["true".into()], user: None, timeout_seconds: 1 }
}

/// Offers a job whose question is not in the store, so no process ever starts.
async fn refusal(jobs: Jobs, task: Task) -> Refusal {
    let job = job(task);
    let refusal = jobs.launch("question", &job).await.unwrap_err();
    assert_eq!(JobFolder::new(&jobs.state_dir, &job.id).state(), JobState::Absent);
    refusal
}

#[tokio::test]
async fn job_is_refused_after_its_caller_has_stopped_waiting() {
    let state = tempfile::tempdir().unwrap();
    assert!(matches!(refusal(jobs(state.path()), command()).await, Refusal::Withdrawn));
}

#[tokio::test]
async fn host_with_its_own_file_refuses_a_job() {
    let state = tempfile::tempdir().unwrap();
    let jobs = Jobs { follows: false, ..jobs(state.path()) };
    assert!(matches!(refusal(jobs, command()).await, Refusal::OwnFile));
}

#[tokio::test]
async fn host_with_noop_refuses_a_job() {
    let state = tempfile::tempdir().unwrap();
    let jobs = Jobs { noop: true, ..jobs(state.path()) };
    assert!(matches!(refusal(jobs, command()).await, Refusal::Noop));
}

#[tokio::test]
async fn paused_host_refuses_a_job() {
    let state = tempfile::tempdir().unwrap();
    let jobs = Jobs { pause: watch::channel(Some(Pause::default())).1, ..jobs(state.path()) };
    assert!(matches!(refusal(jobs, command()).await, Refusal::Paused(_)));
}

#[tokio::test]
async fn package_with_another_digest_is_refused() {
    let state = tempfile::tempdir().unwrap();
    let task = Task::Package(digest(b"the package that was sent"));
    assert!(matches!(refusal(jobs(state.path()), task).await, Refusal::Damaged));
}

#[tokio::test]
async fn secret_in_the_output_of_a_job_is_hidden() {
    let state = tempfile::tempdir().unwrap();
    let job = job(command());
    secrets::keep("job's test", "sesame-of-a-job");
    let folder = JobFolder::new(state.path(), &job.id);
    drop(folder.claim(&job, &[]).unwrap());
    let with_output = |text: &str| Outcome {
        stdout: format!("out {text}"),
        stderr: format!("err {text}"),
        ..End::Exit(0).into()
    };
    folder.finish(&with_output("sesame-of-a-job")).unwrap();

    let state = jobs(state.path()).wait(&job.id, Duration::ZERO).await;
    assert_eq!(state, JobState::Ended(with_output("***")));
}

#[tokio::test]
async fn started_upgrade_is_not_cancelled() {
    let state = tempfile::tempdir().unwrap();
    let job = job(Task::Version("1".into()));
    let _lock = JobFolder::new(state.path(), &job.id).claim(&job, &[]).unwrap();
    assert_eq!(jobs(state.path()).cancel(&job.id, "bob").await.unwrap(), Cancellation::Running);
}
