class profile::balancer {
  contain haproxy
  haproxy::listen { 'shop': ipaddress => '*', ports => 8000 }
}
