language: 3
graph: shop
vars: {title: The shop}
roles:
- tools
- {role: page, after: "role:tools", params: {root: /srv/shop/}}
- {role: web, puppet: "profile::web", after: "role:page", params: {root: /srv/shop/}}
