//! Sequences that few random seeds reach. The judge watches them as it does any other run.

use dice::Dice;

use super::agent::Agent;
use super::site::{Quality, Release, Shape};
use super::{Host, Shop};

/// Enough seconds for the turns of all hosts, even if they fail.
const LONG_ENOUGH: u64 = 90;

impl Shop {
    /// Three hosts that work with the first release.
    fn settled(shape: Shape) -> Shop {
        let mut shop = Shop::with_hosts(Dice::new(0), shape, 3, None);
        shop.deployer.uses_steps = false;
        shop.pass(10);
        shop
    }

    #[track_caller]
    fn pass(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.pass_second().expect("the judge finds no fault");
            self.cluster.now += 1;
        }
    }

    /// Returns the index of the first host for which `condition` becomes true.
    #[track_caller]
    fn pass_until(&mut self, condition: impl Fn(&Shop, usize) -> bool) -> usize {
        for _ in 0..LONG_ENOUGH {
            if let Some(at) = (0..self.hosts.len()).find(|at| condition(self, *at)) {
                return at;
            }
            self.pass(1);
        }
        panic!("the condition holds for no host");
    }

    fn deploy(&mut self, release: &Release) {
        self.deployer.deploy(release.clone(), &mut self.dice, &mut self.cluster);
    }

    fn deploy_unit(&mut self, quality: Quality) -> Release {
        let release = self.deployer.new_release("unit", quality);
        self.deploy(&release);
        release
    }

    fn runs(&self, at: usize, release: &Release) -> bool {
        self.hosts[at].machine.runs(release, &self.cluster)
    }

    fn count_running(&self, release: &Release) -> usize {
        (0..self.hosts.len()).filter(|at| self.runs(*at, release)).count()
    }

    fn cut_power(&mut self, at: usize) {
        let Host { machine, agent } = &mut self.hosts[at];
        *agent = None;
        machine.is_powered = false;
        machine.processes.clear();
    }

    fn restart_agent(&mut self, at: usize) {
        self.hosts[at].agent = Some(Agent::start(&mut self.hosts[at].machine));
    }
}

#[test]
fn dead_host_holds_back_the_rest_of_a_majority() {
    for is_clustered in [false, true] {
        let mut shop = Shop::settled(Shape { is_clustered, ..Shape::default() });
        shop.cut_power(2);
        shop.pass(20);

        let release = shop.deploy_unit(Quality::Good);
        shop.pass(LONG_ENOUGH);
        assert_eq!(shop.count_running(&release), 0);

        shop.hosts[2].machine.boot(&shop.cluster);
        shop.restart_agent(2);
        shop.pass(LONG_ENOUGH);
        assert_eq!(shop.count_running(&release), 3);
    }
}

#[test]
fn failing_member_waits_until_a_dead_one_would_be_offline() {
    let mut shop = Shop::settled(Shape { is_clustered: true, ..Shape::default() });
    shop.cut_power(2);
    shop.pass(3);
    let release = shop.deploy_unit(Quality::Good);
    shop.pass(LONG_ENOUGH);
    assert_eq!(shop.count_running(&release), 0);
}

#[test]
fn broken_member_gets_its_fix_although_another_dies_later() {
    let mut shop = Shop::settled(Shape { is_clustered: true, ..Shape::default() });
    let bad = shop.deploy_unit(Quality::Bad);
    let broken = shop.pass_until(|shop, at| shop.runs(at, &bad));
    shop.pass(LONG_ENOUGH);
    shop.cut_power((broken + 1) % 3);
    shop.pass(20);

    let fix = shop.deploy_unit(Quality::Good);
    shop.pass(LONG_ENOUGH);
    assert!(shop.runs(broken, &fix));
    assert_eq!(shop.count_running(&fix), 1);
}

#[test]
fn second_maintenance_waits_for_the_end_of_the_first() {
    let mut shop = Shop::settled(Shape::default());
    for at in [0, 1] {
        shop.hosts[at].machine.pause = Some(true);
        shop.pass(20);
        assert_eq!(shop.cluster.exports.len(), 2);
    }
    shop.hosts[0].machine.pause = None;
    shop.pass(20);
    assert_eq!(Vec::from_iter(shop.cluster.exports.keys().map(|it| it.as_str())), ["w1", "w3"]);
}

#[test]
fn waiting_host_fills_its_old_template_with_new_values() {
    let mut shop = Shop::settled(Shape { gathers_conf: true, ..Shape::default() });
    let bad = shop.deployer.new_release("conf", Quality::Bad);
    shop.deploy(&bad);
    shop.pass(LONG_ENOUGH);
    (0..3).for_each(|at| shop.restart_agent(at));
    shop.cluster.database = 2;
    shop.pass(LONG_ENOUGH);

    assert_eq!(shop.hosts.iter().filter(|host| host.machine.has(Quality::Bad)).count(), 1);
    assert!(shop.hosts.iter().all(|host| host.machine.database == 2));
    assert_eq!(shop.cluster.exports.len(), 2);
}

#[test]
fn service_that_leaves_in_its_turn_is_listed_when_it_returns() {
    let mut shop = Shop::settled(Shape { can_reload: true, ..Shape::default() });
    // The drain then lasts until the next deploy arrives.
    shop.balancer.stalled_until = shop.cluster.now + 20;
    let release = shop.deploy_unit(Quality::Good);
    let at = shop.pass_until(|shop, at| !shop.hosts[at].machine.locks.is_empty());
    let without = Some(shop.hosts[at].machine.name.clone());
    let smaller = Release { without, ..release.clone() };
    shop.deploy(&smaller);
    shop.pass(LONG_ENOUGH);

    shop.deploy(&release);
    shop.pass(LONG_ENOUGH);
    assert_eq!(shop.cluster.exports.len(), 3);
}

#[test]
fn interrupted_restart_is_repeated_after_a_second_crash() {
    let mut shop = Shop::settled(Shape::default());
    let release = shop.deploy_unit(Quality::Good);
    let at = shop.pass_until(|shop, at| !shop.hosts[at].machine.state.begun_refreshes.is_empty());
    shop.restart_agent(at);
    shop.restart_agent(at);

    shop.pass(LONG_ENOUGH);
    assert_eq!(shop.count_running(&release), 3);
}

#[test]
fn intact_member_waits_for_the_broken_one_after_maintenance() {
    let mut shop = Shop::settled(Shape { is_clustered: true, ..Shape::default() });
    let good = shop.deploy_unit(Quality::Good);
    let intact = shop.pass_until(|shop, at| shop.runs(at, &good));
    shop.pass_until(|shop, at| at != intact && shop.runs(at, &good));

    // The second host takes the bad release within its turn, while the third still lacks both.
    let bad = shop.deploy_unit(Quality::Bad);
    let broken = shop.pass_until(|shop, at| shop.runs(at, &bad));
    shop.hosts[broken].agent = None;
    shop.pass(20);
    shop.hosts[intact].machine.pause = Some(true);
    shop.pass(5);
    shop.hosts[intact].machine.pause = None;

    let fix = shop.deploy_unit(Quality::Good);
    shop.pass(LONG_ENOUGH);
    assert_eq!(shop.count_running(&fix), 0);
    shop.restart_agent(broken);
    shop.pass(LONG_ENOUGH);
    assert_eq!(shop.count_running(&fix), 3);
}

#[test]
fn member_that_has_just_died_counts_as_down() {
    for is_clustered in [false, true] {
        let mut shop = Shop::settled(Shape { is_clustered, ..Shape::default() });
        shop.cut_power(2);
        let release = shop.deploy_unit(Quality::Good);
        shop.pass(LONG_ENOUGH);
        assert_eq!(shop.count_running(&release), 0);
    }
}

#[test]
fn agent_of_version_0_10_counts_by_its_stored_standing() {
    let mut shop = Shop::with_hosts(Dice::new(0), Shape::default(), 3, None);
    shop.hosts[0].machine.has_old_agent = true;
    shop.pass(10);
    let release = shop.deploy_unit(Quality::Good);
    shop.pass(LONG_ENOUGH);
    assert_eq!(shop.count_running(&release), 3);
}

#[test]
fn last_entry_of_a_pool_waits_for_its_dead_partner() {
    let shape = Shape { has_pools: true, ..Shape::default() };
    let mut shop = Shop::with_hosts(Dice::new(0), shape, 5, None);
    shop.deployer.uses_steps = false;
    shop.pass(10);
    shop.cut_power(1);
    shop.pass(20);

    let release = shop.deploy_unit(Quality::Good);
    shop.pass(LONG_ENOUGH);
    assert_eq!(shop.count_running(&release), 3);
    assert!(!shop.runs(0, &release));

    shop.hosts[1].machine.boot(&shop.cluster);
    shop.restart_agent(1);
    shop.pass(LONG_ENOUGH);
    assert_eq!(shop.count_running(&release), 5);
}

#[test]
fn paused_balancer_holds_back_a_release_but_no_rollback() {
    let mut shop = Shop::settled(Shape::default());
    shop.balancer.is_paused = true;
    let release = shop.deploy_unit(Quality::Good);
    shop.pass(LONG_ENOUGH);
    assert_eq!(shop.count_running(&release), 0);
    assert_eq!(shop.cluster.exports.len(), 3);

    shop.balancer.is_paused = false;
    shop.pass(LONG_ENOUGH);
    assert_eq!(shop.count_running(&release), 3);

    shop.balancer.is_paused = true;
    shop.deployer.roll_back(&mut shop.dice, &mut shop.cluster);
    shop.pass(LONG_ENOUGH);
    assert_eq!(shop.count_running(&Release::first()), 3);
}

#[test]
fn failed_drain_publishes_again_and_is_repeated() {
    let mut shop = Shop::settled(Shape::default());
    shop.balancer.stalled_until = shop.cluster.now + 60;
    let release = shop.deploy_unit(Quality::Good);
    let first = shop.pass_until(|shop, at| !shop.hosts[at].machine.locks.is_empty());
    shop.pass_until(|shop, at| at == first && shop.hosts[at].machine.locks.is_empty());
    assert!(shop.cluster.exports.contains_key(&shop.hosts[first].machine.name));
    assert_eq!(shop.count_running(&release), 0);

    shop.pass(2 * LONG_ENOUGH);
    assert_eq!(shop.count_running(&release), 3);
}

#[test]
fn undo_stops_a_service_only_while_enough_others_are_up() {
    for is_clustered in [false, true] {
        let mut shop = Shop::settled(Shape { is_clustered, ..Shape::default() });
        shop.cut_power(2);
        shop.pass(20);
        let without = Some(shop.hosts[0].machine.name.clone());
        shop.deploy(&Release { without, ..Release::first() });
        shop.pass(LONG_ENOUGH);
        assert!(shop.runs(0, &Release::first()));
        assert_eq!(shop.cluster.exports.len(), if is_clustered { 0 } else { 2 });

        shop.hosts[2].machine.boot(&shop.cluster);
        shop.restart_agent(2);
        shop.pass(LONG_ENOUGH);
        assert!(shop.hosts[0].machine.processes.is_empty());
    }
}

#[test]
fn misspelt_probe_reaches_one_host() {
    let mut shop = Shop::settled(Shape::default());
    let typo = shop.deployer.new_release("probe", Quality::Bad);
    shop.deploy(&typo);
    shop.pass(LONG_ENOUGH);
    assert_eq!(shop.cluster.exports.len(), 2);

    let fix = shop.deployer.new_release("probe", Quality::Good);
    shop.deploy(&fix);
    shop.pass(LONG_ENOUGH);
    assert_eq!(shop.cluster.exports.len(), 3);
    assert_eq!(shop.judge.restarts, 0);
}

#[test]
fn short_outage_of_the_database_starts_no_untried_release() {
    let mut shop = Shop::settled(Shape::default());
    shop.cut_power(2);
    shop.pass(20);
    let release = shop.deploy_unit(Quality::Bad);
    shop.pass(10);

    shop.cluster.is_database_down = true;
    shop.pass(6);
    shop.cluster.is_database_down = false;
    shop.pass(LONG_ENOUGH);
    assert_eq!(shop.count_running(&release), 0);
    assert_eq!(shop.cluster.exports.len(), 2);
}

const WITH_PRIMARY: Shape = Shape {
    has_primary: true,
    can_reload: true,
    is_clustered: false,
    has_side: false,
    has_migration: false,
    has_template: false,
    gathers_conf: false,
    has_default_lock: true,
    has_pools: false,
};

#[test]
fn primary_restarts_last_with_and_without_steps() {
    for seed in 0..12 {
        let mut shop = Shop::settled(WITH_PRIMARY);
        shop.dice = Dice::new(seed);
        shop.deployer.uses_steps = true;
        assert!(shop.cluster.is_primary(&shop.hosts[0].machine.name));

        let release = shop.deploy_unit(Quality::Good);
        shop.pass_until(|shop, _| shop.hosts[0].machine.files == release.files);
        assert!(shop.runs(1, &release) && shop.runs(2, &release), "seed {seed}");
        assert!(!shop.cluster.is_primary(&shop.hosts[0].machine.name));
        shop.pass_until(|shop, _| shop.count_running(&release) == 3);
    }
}

#[test]
fn failed_switchover_stops_nothing_and_is_repeated() {
    let mut shop = Shop::settled(WITH_PRIMARY);
    shop.cluster.role.as_mut().unwrap().is_stuck = true;
    let release = shop.deploy_unit(Quality::Good);
    shop.pass(LONG_ENOUGH);

    let primary = &shop.hosts[0].machine;
    assert!(primary.runs(&Release::first(), &shop.cluster) && shop.cluster.is_reached(primary));
    assert_eq!(primary.files, Release::first().files);
    assert!(primary.report.as_ref().unwrap().turns.as_ref().unwrap().is_blocked);
    assert_eq!(shop.count_running(&release), 2);

    shop.cluster.role.as_mut().unwrap().is_stuck = false;
    shop.pass(2 * LONG_ENOUGH);
    assert_eq!(shop.count_running(&release), 3);
}

#[test]
fn primary_switches_over_before_a_maintenance() {
    let mut shop = Shop::settled(WITH_PRIMARY);
    let name = shop.hosts[0].machine.name.clone();
    shop.hosts[0].machine.pause = Some(true);
    shop.pass_until(|shop, _| !shop.cluster.exports.contains_key(&name));
    assert!(!shop.cluster.is_primary(&name));
}
