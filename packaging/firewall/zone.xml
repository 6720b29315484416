<?xml version="1.0" encoding="utf-8"?>
<zone target="ACCEPT">
  <short>Shoal</short>
  <description>The bridges and the tunnel of Shoal. As in Docker's zone, containers can connect to the host.</description>
  <interface name="shoal_+"/>
  <forward/>
</zone>
