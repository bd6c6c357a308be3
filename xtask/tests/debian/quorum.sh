# shellcheck shell=sh
# shellcheck disable=SC2016 # The backticks are quorate's.
# The parts of the test in quorum.rs. Most run on h1, which has the site of the example `quorum`.
# The clients of zookeeper.pl fill the files `writes` and `ports`, without asking quorate.
ROLE=site/roles/zookeeper/role.yaml

# deploy CODE FLAGS...: runs `quorate deploy`, which must exit with CODE.
deploy() {
    wanted=$1 code=0
    shift
    quorate deploy "$@" >log 2>&1 || code=$?
    [ $code = "$wanted" ]
}
set_variable() { sed -i "s/^  $1: .*/  $1: $2/" site/site.yaml; }
set_limit() { sed -i "s/syncLimit=.*/syncLimit=$1/" $ROLE; }
# all HOSTS SCRIPT: succeeds if the script does so on each host.
all() { quorate exec --on "$1" --serial all -- sh -c "$2"; }
run_heap() { all "$1" "pgrep -f '^/usr/bin/java -Xmx$2 '"; }
# The second command fails if the JVM still has the files of an older version open.
run_version() {
    all "$1" "dpkg -s libzookeeper-java | grep -x 'Version: $2' &&
        ! ls -l /proc/\$(pgrep -x java)/fd | grep 'jar.*deleted'"
}
is_offline() { quorate host list | grep "^$1 .*offline"; }
has_lines() { [ "$(wc -l <"$1")" -ge "$2" ]; }

# stopped COUNT: checks that this many members were stopped since the last call, that no two were
# ever down together, and that no write has failed.
stopped() {
    soon has_lines writes $(($(wc -l <writes) + 10))
    awk '{ down += $2 == "down" ? 1 : -1 } down > 1 { exit 1 }' ports
    not grep failed writes
    members=$(tail -n +"$(cat next-port)" ports | awk '$2 == "down" { print $1 }' | sort -u | xargs)
    echo $(($(wc -l <ports) + 1)) >next-port
    echo "result: stopped [$members], $(wc -l <writes) writes so far, none failed," \
        "the slowest took $(sort -nk 2 writes | awk 'END { print $2 }') s"
    [ "$(echo "$members" | wc -w)" = "$1" ]
}

client() {
    output=$1
    shift
    systemd-run -p "StandardOutput=append:/root/$output" perl /root/zookeeper.pl "$@"
}

# Runs on each node. The real package `default-jre` would install a desktop's libraries.
shrink_java() {
    mkdir -p default-jre/DEBIAN
    deb default-jre 9:1 'Depends: default-jre-headless' 'Maintainer: a <a@b>'
}

# offer VERSION: runs on each node, and adds ZooKeeper to its repository under a higher version.
offer() {
    for package in zookeeper libzookeeper-java; do
        rm -rf $package
        dpkg-deb --raw-extract /srv/repo/${package}_3*.deb $package
        sed -i "s/^Version: .*/Version: $1/; s/java (= [^)]*)/java (= $1)/" $package/DEBIAN/control
        dpkg-deb -Znone --build $package $package.deb
        repo-add $package.deb
    done
}

install_members() {
    # The lowest ID is the hardest to replace, because the others must connect to its owner.
    set_variable ids '{h1: 2, h2: 3, h3: 1}'
    deploy 0 --wait 230 site
    for host in h1 h2 h3; do client ports watch $host; done
    client writes write h1 h2 h3 h4
    echo 1 >next-port
    soon test -s writes
    stopped 0
}

release() {
    set_variable heap 60m
    deploy 0 --wait 200 site
    stopped 3
    run_heap h1,h2,h3 60m
}

upgrade() {
    set_variable version '"9.1"'
    deploy 0 --wait 200 site
    stopped 3
    run_version h1,h2,h3 9.1
}

bad_template() {
    set_limit many
    deploy 6 --wait 200 site
    grep 'the change has failed here' log
    advice=$(sed -n 's/.*to undo it, run `quorate deploy \(.*\)`/\1/p' log)
    # shellcheck disable=SC2086 # The advice has several words.
    deploy 0 $advice --wait 200
    stopped 1
    set_limit 5
}

await_death() {
    soon is_offline h3
    stopped 1
}

# Deploys the site while h3 is dead. The survivors must keep their files and their package.
deploy_and_wait() {
    deploy 6 --wait 10 site
    grep 'would wait for h3' log
    stopped 0
    run_version h1,h2 9.1
    all h1,h2 'grep syncLimit=5 /etc/zookeeper/conf/zoo.cfg &&
        grep -F Xmx60m /etc/systemd/system/zookeeper.service'
}

release_beside_dead() {
    set_variable heap 56m
    deploy_and_wait
    set_variable heap 60m
}

upgrade_beside_dead() {
    set_variable version '"9.2"'
    deploy_and_wait
    set_variable version '"9.1"'
}

bad_template_beside_dead() {
    set_limit few
    deploy_and_wait
    set_limit 5
}

# Follows the steps in the book, while a release waits.
replace_dead() {
    set_variable heap 52m
    deploy_and_wait
    not quorate host remove --yes h3 >log 2>&1
    quorate host remove h3 --confirm "$(sed -n 's/.*pass --confirm //p' log)"
    stopped 0

    # From now on, h4 is the member that is down, until it has started.
    : >ports
    echo 1 >next-port
    client ports watch h4
    sed -i s/h3/h4/ site/site.yaml
    deploy 0 --wait 200 site
    stopped 3
    run_heap h1,h2,h4 52m
}

# The new member must have each write that the old ones have confirmed.
find_writes() {
    cut -d ' ' -f 1 writes >confirmed
    soon has_lines writes $(($(wc -l <confirmed) + 5))
    perl zookeeper.pl list h4 >stored
    not grep -vxFf stored confirmed
}
