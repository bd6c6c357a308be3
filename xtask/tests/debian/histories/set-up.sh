# shellcheck shell=sh
# Prepares a server with sshd, sudo, two users, a source of downloads, and an agent that waits for deploys.
cd /root || exit
echo force-unsafe-io >/etc/dpkg/dpkg.cfg.d/quick
apt-get -qy install --no-install-recommends openssh-server sudo curl >/dev/null
# Each probe tries revoked keys.
echo 'PerSourcePenalties no' >/etc/ssh/sshd_config.d/patient.conf
systemctl restart ssh

groupadd ops
echo '%ops ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/ops
useradd -m ann
useradd -m guest
install -d -o guest -m 700 /home/guest/.ssh
install -o guest -m 600 /dev/null /home/guest/.ssh/authorized_keys
for key in admin0 admin1 guest0 guest1 guest2; do
    ssh-keygen -q -t ed25519 -N '' -f $key
    echo "s|@$key@|$(cat $key.pub)|" >>keys.sed
done
mkdir checkout
echo mine >checkout/app.conf

# `serve PORT TEXT` answers each request with that text.
cat >/usr/local/bin/serve <<'PERL'
#!/usr/bin/perl
use IO::Socket::INET;
my ($port, $text) = @ARGV;
my $server = IO::Socket::INET->new(LocalAddr => "127.0.0.1:$port", Listen => 5, ReuseAddr => 1) or die $!;
while (my $client = $server->accept) {
    while (<$client>) { last if /^\r?$/ }
    print $client "HTTP/1.0 200 OK\r\nContent-Length: ", length $text, "\r\n\r\n$text";
}
PERL
chmod +x /usr/local/bin/serve
systemd-run --unit downloads serve 8000 x

mkdir -p /etc/systemd/system/quorate.service.d
printf '[Service]\nExecStart=\nExecStart=/usr/bin/quorate run --ideal-cluster-size 1 empty\n' \
    >/etc/systemd/system/quorate.service.d/deploys.conf
systemctl daemon-reload
systemctl start quorate
