//! Agents are killed at random moments while a cluster is created and while a host joins or leaves.
//! After each kill, the agent's etcd must exit, the next start must work, and no half-added member
//! may remain.
//!
//! Each kill has a number, which determines when it happens. `QUORATE_KILLS=0..500` runs the first
//! 500 kills, and `QUORATE_KILLS=17` runs only kill 17. To resume a long run, start at a later
//! number.
//!
//! A kill takes about 2 seconds.

use std::time::{Duration, Instant};

use dice::Dice;
use nix::sys::signal::Signal;
use support::host::{Host, healthy, insist, kill, numbers};
use support::{Agent, StatusExt};

/// The cluster operation during which the test kills an agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum During {
    Founding,
    Joining,
    Leaving,
}

/// Describes one kill: which agent is killed, during which operation, and how long after the start
/// of that operation.
#[derive(Clone, Copy, Debug)]
struct Moment {
    during: During,
    decider: bool,
    after: Duration,
}

/// For test case `n`, chooses which agent to kill and when. The delay is pseudo-random, but
/// depends only on `n`.
fn moment(n: usize) -> Moment {
    // The list below pairs each operation with a maximum delay in milliseconds. The test kills the
    // agent after a random delay up to that maximum. The maximum is slightly longer than the
    // operation usually takes on a machine with two cores.
    let (during, most) =
        [(During::Founding, 1_400), (During::Joining, 1_600), (During::Leaving, 400)][n % 3];
    let decider = during != During::Founding && n / 3 % 3 == 2;

    // Each earlier case has used one number of the sequence.
    let mut dice = Dice::new(0);
    for _ in 0..n {
        dice.roll();
    }
    Moment { during, decider, after: Duration::from_millis(dice.below(most)) }
}

/// Starts an agent on a new host, and kills the agent while it is creating a cluster.
fn founds(after: Duration) {
    let host = Host::new("h1");
    let mut agent = host.start(&[]);
    std::thread::sleep(after);
    kill(&host, &mut agent);
    let mut agent = insist(|| host.start(&[]));
    healthy(&[&agent], 1);
    kill(&host, &mut agent);
}

/// Three hosts. The third host repeatedly leaves and joins the cluster.
struct Site {
    hosts: [Host; 3],
    agents: Vec<Agent>,
}

impl Site {
    fn new() -> Site {
        let (hosts, agents) = support::host::three();
        Site { hosts, agents: agents.into() }
    }

    fn start(&self, n: usize) -> Agent {
        insist(|| self.hosts[n].again(&self.hosts[0]))
    }

    /// The index of the host that runs the controller. The controller runs on the etcd leader.
    /// Returns 1 if h2 is the leader, otherwise 0 (h1).
    fn decider(&self) -> usize {
        let status = self.agents[0].until(|s| s.leader().is_some());
        usize::from(status.leader() == Some("h2"))
    }

    /// Makes h3 join or leave, as `moment` says. Meanwhile, kills one agent and starts it again.
    fn goes(&mut self, moment: Moment) {
        let victim = if moment.decider { self.decider() } else { 2 };
        match moment.during {
            During::Founding => unreachable!("a separate host tests cluster creation"),
            During::Joining => {
                assert_eq!(self.agents[2].stop(Signal::SIGINT), 0);
                self.agents[2] = self.hosts[2].again(&self.hosts[0]);
            }
            During::Leaving => self.agents[2].signal(Signal::SIGINT),
        }
        std::thread::sleep(moment.after);
        if !self.agents[victim].is_gone() {
            kill(&self.hosts[victim], &mut self.agents[victim]);
        }
        if moment.during == During::Leaving {
            // If the test killed the controller instead of h3, then h3 may still be leaving the
            // cluster. Wait until h3 exits.
            if victim != 2 {
                let code = self.agents[2].exit_code();
                assert_eq!(code, 0, "{}", self.agents[2].log());
            }
            self.agents[2] = self.start(2);
        }
        if victim != 2 || moment.during == During::Joining {
            self.agents[victim] = self.start(victim);
        }
        healthy(&self.agents.iter().collect::<Vec<_>>(), 3);
        // Each host saves its own member ID. Wait until the cluster lists exactly these three IDs.
        // This can take a while if a host was killed while leaving. The restarted host may first
        // complete its departure, and then rejoin with a new ID.
        self.agents[0].until(|s| {
            let own = self.hosts.each_ref().map(|host| host.identity("member"));
            let members = s.members();
            members.len() == 3 && members.iter().all(|m| own.iter().any(|id| *id == m.id))
        });
    }
}

// tier: repeat with QUORATE_LONG=1
#[test]
#[ignore = "needs etcd"]
fn agent_rejoins_after_kills_at_random_moments() {
    let mut site = Site::new();
    let wanted = numbers("QUORATE_KILLS", || support::scaled(vec![0, 1, 8], (0..30).collect()));
    let (began, count) = (Instant::now(), wanted.len());
    for n in wanted {
        let moment = moment(n);
        println!("{n}: {moment:?}");
        match moment.during {
            During::Founding => founds(moment.after),
            During::Joining | During::Leaving => site.goes(moment),
        }
    }
    println!("{count} kills in {:?}", began.elapsed());
}
