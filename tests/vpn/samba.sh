#!/bin/sh
# Starts Samba in the background. It shares the new folder `share` of the current directory with guests.
set -eu
mkdir share samba
cat > smb.conf << END
[global]
smb ports = 445
map to guest = Bad User
guest account = root
load printers = no
disable spoolss = yes
log file = $PWD/samba/log
private dir = $PWD/samba
lock directory = $PWD/samba
state directory = $PWD/samba
cache directory = $PWD/samba
pid directory = $PWD/samba
ncalrpc dir = $PWD/samba/rpc
[share]
path = $PWD/share
guest ok = yes
read only = no
END
smbd --daemon --configfile "$PWD/smb.conf" < /dev/null > samba/output 2>&1
