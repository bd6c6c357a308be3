rules:
- allow: {hosts: ["h*"], kinds: [line]}
