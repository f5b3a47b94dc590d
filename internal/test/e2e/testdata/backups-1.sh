#!/bin/bash
# Made backups-1.tar.gz: one history as a folder with a catalogue, and as a plain and an encrypted continuous backup.
# It needs an empty cluster at NATS_URL, and an empty working directory. Keep the archive, and add one for a new format.
set -e
age-keygen -o key
backup() {
	quorate backup --all folder --continue
	quorate backup --all plain --keep-for 36500d "$@"
	quorate backup --all sealed --keep-for 36500d --encrypt-to "$(age-keygen -y key)" "$@"
}
quorate auth add shop --role writer --store 't-*' --token | sed -n 's/.*again: //p' > token
quorate cluster set --replicas 1
for store in t-full t-young t-idle t-erased t-deleted; do quorate store create $store; done
quorate append t-full p T 1
quorate append t-full person T 2
quorate append t-idle p T 1
backup
quorate append t-full p T 3
backup
sleep 61
backup --full-every 1m
quorate append t-young p T 1
quorate snapshot put t-full p 1 '"early"'
backup
date -u +%FT%T.%6NZ > then
quorate append t-full p T 4
quorate append t-young p T 2
quorate snapshot put t-full p 2 '"late"'
quorate subscription create t-full mail
quorate stream erase t-full person
quorate store erase t-erased
quorate store delete t-deleted
backup
tar --owner=0 --group=0 -czf backups-1.tar.gz folder plain sealed key token then
