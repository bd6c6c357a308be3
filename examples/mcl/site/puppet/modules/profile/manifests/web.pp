class profile::web (String $root) {
  package { 'nginx': ensure => installed }
  -> file { '/etc/nginx/conf.d/shop.conf': content => "server { listen 8080; root ${root}; }\n" }
  ~> service { 'nginx': ensure => running }
}
