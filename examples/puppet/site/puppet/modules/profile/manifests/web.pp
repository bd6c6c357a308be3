class profile::web (Integer $port) {
  $host = $facts['networking']['hostname']

  package { 'nginx': ensure => installed }
  -> file { '/etc/nginx/conf.d/shop.conf':
    content => "server { listen ${port}; return 200 'shop on ${host}\\n'; }\n",
  }
  ~> service { 'nginx': ensure => running }

  @@haproxy::balancermember { $host:
    listening_service => 'shop',
    server_names      => $host,
    ipaddresses       => $host,
    ports             => $port,
  }
}
