resources:
  ssh:authorized_key:
  - name: ann-laptop
    user: ann
    content: ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8g ann@laptop
