resources:
  file:
  - {name: /etc/facter/, state: exists}
  - {name: /etc/facter/facter.conf, content: "facts: {blocklist: [EC2, GCE, az_metadata, cloud]}\n"}
  - name: /etc/systemd/system/puppet.service
    source: /dev/null
    symlink: true
    state: exists
    before: ["pkg[puppet-agent]"]
  pkg: [{name: puppet-agent}]
