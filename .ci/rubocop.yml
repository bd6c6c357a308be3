AllCops:
  # Puppet 8 needs this version.
  TargetRubyVersion: 3.1
  NewCops: disable
  SuggestExtensions: false
Layout/LineLength:
  Max: 140
Metrics:
  Enabled: false
# The agent needs true or false, and nil is neither.
Style/DoubleNegation:
  Enabled: false
