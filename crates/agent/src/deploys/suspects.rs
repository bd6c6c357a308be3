//! Decides which resources with an `undocmd` may have cut a host off from its store. This file is
//! pure.
//!
//! A *suspect* was unfinished at the store's last answer, or its refresh was. An answer proves only
//! that the store was reachable when the question was asked. So it clears the runs that had ended
//! before the question, and a run that began after the last answer is never a suspect.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use quorate_exchange::deploys::RunningDeploy;

/// How many deploys keep their list. The store normally keeps as many deploys.
const LISTS_MAX: usize = 50;

/// The suspects of one deploy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SuspectList {
    #[serde(flatten)]
    pub deploy: RunningDeploy,
    /// Each as `KIND[NAME]`.
    pub suspects: BTreeSet<String>,
}

/// The number of a question to the store. The first one is 1.
pub(super) type Question = u64;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RunNumber(u64);

#[derive(Clone, Copy, Debug)]
enum Stage {
    /// The run waits for the answer to this question.
    Announced(Question),
    Running,
    /// The answer to this question clears the run.
    Ended(Question),
}

#[derive(Debug)]
struct TrackedRun {
    /// The resources whose `undocmd` would take this run back.
    causes: BTreeSet<String>,
    stage: Stage,
    is_suspect: bool,
}

/// The questions to the store, the runs between them, and the lists that follow from both.
#[derive(Debug, Default)]
pub(super) struct Suspects {
    /// The newest deploy comes last.
    lists: Vec<SuspectList>,
    /// The deploys whose lists still follow the answers. There are several if a deploy has replaced
    /// another during its trial, because the host then goes back from both.
    undecided: Vec<RunningDeploy>,
    runs: BTreeMap<RunNumber, TrackedRun>,
    runs_announced: u64,
    wanted: Question,
    asked: Question,
    answered: Question,
}

impl Suspects {
    /// Continues with the lists of an earlier agent.
    pub(super) fn recall(lists: Vec<SuspectList>, abandoned: &[RunningDeploy]) -> Self {
        let mut undecided = Vec::new();
        for list in &lists {
            if !list.suspects.is_empty() && !abandoned.contains(&list.deploy) {
                undecided.push(list.deploy.clone());
            }
        }
        // That agent has stopped during a trial. If the store answers now, nothing has cut it off.
        let wanted = Question::from(!undecided.is_empty());
        Suspects { lists, undecided, wanted, ..Suspects::default() }
    }

    pub(super) fn lists(&self) -> &[SuspectList] {
        &self.lists
    }

    /// Gives a list to a deploy that the host is about to apply.
    pub(super) fn begin_trial(&mut self, deploy: &RunningDeploy) {
        if self.undecided.contains(deploy) {
            return;
        }
        self.undecided.push(deploy.clone());
        self.lists.retain(|list| list.deploy != *deploy);
        self.lists.push(SuspectList { deploy: deploy.clone(), suspects: BTreeSet::new() });

        for dropped in self.lists.drain(..self.lists.len().saturating_sub(LISTS_MAX)) {
            self.undecided.retain(|deploy| *deploy != dropped.deploy);
        }
    }

    pub(super) fn is_on_trial(&self, deploy: &RunningDeploy) -> bool {
        self.undecided.contains(deploy)
    }

    /// Clears the deploy `id`, which the host keeps, and those that it has replaced.
    pub(super) fn pass_trial(&mut self, id: u64) {
        for list in &mut self.lists {
            if list.deploy.id <= id && self.undecided.contains(&list.deploy) {
                list.suspects.clear();
            }
        }
        self.undecided.retain(|deploy| deploy.id > id);
    }

    /// Keeps the lists as they are, whatever the store answers after the host has gone back.
    pub(super) fn fail_trial(&mut self) {
        self.undecided.clear();
    }

    /// Requests a question that has not been asked yet.
    pub(super) fn request_question(&mut self) -> Question {
        self.wanted = self.asked + 1;
        self.wanted
    }

    pub(super) fn needs_question(&self) -> bool {
        self.wanted > self.asked
    }

    pub(super) fn is_answered(&self, question: Question) -> bool {
        self.answered >= question
    }

    /// Notes that the next question is on its way. The one before it must have its answer.
    pub(super) fn note_question(&mut self) {
        self.asked += 1;
    }

    pub(super) fn note_answer(&mut self) {
        let answered = self.asked;
        self.answered = answered;
        self.runs.retain(|_, run| !matches!(run.stage, Stage::Ended(after) if after <= answered));
        for run in self.runs.values_mut() {
            // A run that waits for a later question may yet begin without an answer.
            run.is_suspect = !matches!(run.stage, Stage::Announced(before) if before > answered);
        }
        self.update_lists();
    }

    /// Notes a run that is about to begin, and returns the question that comes before it.
    pub(super) fn announce_run(&mut self, causes: BTreeSet<String>) -> (RunNumber, Question) {
        self.runs_announced += 1;
        let number = RunNumber(self.runs_announced);
        let question = self.request_question();
        let run = TrackedRun { causes, stage: Stage::Announced(question), is_suspect: false };
        self.runs.insert(number, run);
        (number, question)
    }

    pub(super) fn begin_run(&mut self, number: RunNumber) {
        if let Some(run) = self.runs.get_mut(&number) {
            run.stage = Stage::Running;
        }
    }

    /// Notes the end of a run that may have changed the host. Returns the question that clears it.
    pub(super) fn end_run(&mut self, number: RunNumber) -> Question {
        let question = self.request_question();
        if let Some(run) = self.runs.get_mut(&number) {
            run.stage = Stage::Ended(question);
        }
        question
    }

    /// Forgets a run that has changed nothing.
    pub(super) fn forget_run(&mut self, number: RunNumber) {
        if self.runs.remove(&number).is_some_and(|run| run.is_suspect) {
            self.update_lists();
        }
    }

    fn update_lists(&mut self) {
        let mut suspects = BTreeSet::new();
        for run in self.runs.values().filter(|run| run.is_suspect) {
            suspects.extend(run.causes.iter().cloned());
        }
        for list in &mut self.lists {
            if self.undecided.contains(&list.deploy) {
                list.suspects.clone_from(&suspects);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn deploy(id: u64) -> RunningDeploy {
        RunningDeploy { id, sha256: "ab".to_owned() }
    }

    /// Plays a trial of deploy 2. `?` asks the store, and `!` is its answer. `db?` announces a run,
    /// `db(` begins it, `db)` ends it, and `db=` ends it without a change.
    fn play(story: &str) -> Suspects {
        let mut suspects = Suspects::default();
        suspects.begin_trial(&deploy(2));
        let mut runs = BTreeMap::new();
        for word in story.split_whitespace() {
            match word.split_at(word.len() - 1) {
                ("", "?") => suspects.note_question(),
                ("", "!") => suspects.note_answer(),
                (name, "?") => {
                    let (number, _) = suspects.announce_run(BTreeSet::from([name.to_owned()]));
                    runs.insert(name, number);
                }
                (name, "(") => suspects.begin_run(runs[name]),
                (name, ")") => drop(suspects.end_run(runs[name])),
                (name, _) => suspects.forget_run(runs[name]),
            }
        }
        suspects
    }

    fn names(suspects: &Suspects, id: u64) -> String {
        let list = suspects.lists().iter().find(|list| list.deploy.id == id).unwrap();
        Vec::from_iter(list.suspects.iter().cloned()).join(" ")
    }

    #[test]
    fn suspects_were_unfinished_at_the_last_answer() {
        for (story, expected) in [
            ("wall? ? ! wall( wall) ?", "wall"),
            ("db? ? ! db( db) ? !", ""),
            ("db? ? ! db( db) ? ! wall? ? ! wall( wall) ?", "wall"),
            // Two runs in parallel, of which one ends in time.
            ("db? wall? ? ! db( wall( db) ? ! wall) ?", "wall"),
            ("db? wall? ? ! db( wall( wall) ? db)", "db wall"),
            // The store is silent before the run begins.
            ("? ! db? ? db( db)", ""),
            ("? db? ! ? db( db)", ""),
            // The store returns during the run.
            ("wall? ? wall( ! wall) ?", "wall"),
            // An answer to a question from before the end proves nothing.
            ("wall? ? ! wall( ? wall) ! ?", "wall"),
            ("db? ? ! db( db=", ""),
            // A later check of the same resource does not clear its change.
            ("wall? ? ! wall( wall) ? wall? wall( wall=", "wall"),
        ] {
            assert_eq!(names(&play(story), 2), expected, "{story}");
        }
    }

    #[test]
    fn answer_after_a_failed_trial_clears_nothing() {
        let mut suspects = play("wall? ? ! wall( wall) ?");
        suspects.fail_trial();
        suspects.note_answer();
        assert_eq!(names(&suspects, 2), "wall");

        suspects.begin_trial(&deploy(2));
        assert_eq!(names(&suspects, 2), "", "a second trial starts afresh");
    }

    #[test]
    fn passed_trial_leaves_an_empty_list() {
        let mut suspects = play("slow? ? ! slow(");
        suspects.begin_trial(&deploy(3));
        suspects.pass_trial(2);
        assert_eq!(names(&suspects, 2), "");
        assert!(suspects.is_on_trial(&deploy(3)));
    }

    #[test]
    fn replaced_deploy_is_cleared_by_later_answers() {
        let mut suspects = play("db? ? ! db( db)");
        suspects.begin_trial(&deploy(3));
        suspects.note_question();
        suspects.note_answer();
        assert_eq!(names(&suspects, 2), "");
    }

    #[test]
    fn recalled_suspects_stay_until_the_store_answers() {
        let lists = play("wall? ? ! wall(").lists().to_vec();
        assert!(!Suspects::recall(lists.clone(), &[deploy(2)]).needs_question());

        let mut suspects = Suspects::recall(lists, &[]);
        suspects.begin_trial(&deploy(2));
        assert!(suspects.needs_question());
        suspects.note_question();
        assert_eq!(names(&suspects, 2), "wall");
        suspects.note_answer();
        assert_eq!(names(&suspects, 2), "");
    }
}
