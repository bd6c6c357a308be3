# shellcheck shell=sh
# A file stays for the package that owns it, and a package for a declared service.
mkdir -p tool/DEBIAN tool/etc tool/lib/systemd/system
echo vendor >tool/etc/tool.conf
echo /etc/tool.conf >tool/DEBIAN/conffiles
printf '[Service]\nExecStart=sleep 79\n' >tool/lib/systemd/system/tool.service
deb tool 1

service='svc: [{name: tool, state: running}]'
apply "$service" 'pkg: [{name: tool}]' 'file: [{name: /etc/tool.conf, content: ours, before: "pkg[tool]"}]'
apply "$service"
grep 'kept: it belongs to the package tool' log
grep 'kept: needed by svc.tool.' log
systemctl restart tool
grep ours /etc/tool.conf
apply
