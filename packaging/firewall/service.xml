<?xml version="1.0" encoding="utf-8"?>
<service>
  <short>Shoal</short>
  <description>Cluster management, gossip, overlay networks and tunnels between the nodes of a Shoal cluster.</description>
  <port protocol="tcp" port="2377"/>
  <port protocol="tcp" port="7946"/>
  <port protocol="udp" port="4789"/>
  <port protocol="udp" port="7946-7949"/>
</service>
