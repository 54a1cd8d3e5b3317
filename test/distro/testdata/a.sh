#!/bin/sh
# Machine a has NetworkManager with a VLAN, and firewalld.
set -eu
umask 077
cat >/etc/NetworkManager/system-connections/card.nmconnection <<END
[connection]
id=card
type=ethernet
interface-name=enp0s2
[ipv4]
method=disabled
[ipv6]
method=disabled
END
cat >/etc/NetworkManager/system-connections/lan.nmconnection <<END
[connection]
id=lan
type=vlan
interface-name=lan
[vlan]
id=100
parent=enp0s2
[ipv4]
method=manual
address1=192.0.2.1/24
[ipv6]
method=link-local
END
printf '[main]\nno-auto-default=*\n' >/etc/NetworkManager/conf.d/cards.conf # else it waits for DHCP at the spare card
cat >/etc/firewalld/zones/public.xml <<END
<zone>
  <port protocol="tcp" port="4747"/>
  <port protocol="udp" port="8472"/>
  <port protocol="tcp" port="8080"/>
  <port protocol="tcp" port="2222"/>
</zone>
END
systemctl enable NetworkManager NetworkManager-wait-online firewalld
