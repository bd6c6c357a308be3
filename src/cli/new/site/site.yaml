# yaml-language-server: $schema=schema/site.json
language: 3                       # must be the first key; every string is now a template
graph: site-00000000              # another name makes it another site, and a deploy then asks

# Host names and patterns. A host can be in several groups.
groups:
  web: ["*"]                      # every host for now; later, for example, ["web*"]
  small: ["*"]                    # later, for example, [web07, "test*"]

# Every variable, with its default. Templates read them by name.
vars:
  root: /tmp/quorate-demo         # this site writes only below this directory
  workers: "{{ me.facts.cpus }}"  # a fact: each host finds it out by itself
  ports: {shop: 8001, blog: 8002}

# Other values for some hosts. If several overrides set a variable, the last one wins.
overrides:
- hosts: {groups: small}
  set: {workers: 1}

# Each role is the file roles/NAME/role.yaml.
roles:
- base
- {role: web, hosts: {groups: web}, after: "role:base"}
