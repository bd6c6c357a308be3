collect:
- rule: database
  kind: value
  where: {name: database}
  expect: {min: 1, max: 1}
  gather:
    kind: file
    name: shop-settings
    path: /tmp/shop.env
    content: |
      DATABASE={{ exports[0].fields.any }}
