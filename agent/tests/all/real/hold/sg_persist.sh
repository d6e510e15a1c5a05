#!/bin/sh
# Plays sg_persist and an array. /run/array/key is the reservation's key, /run/array/own exists if it is this node's, and
# /run/array/log lists the commands that change anything. Whoever changes a file locks the directory.
cd /run/array || exit 99
exec 9< .
flock 9
for argument; do
    case $argument in
        --param-rk=*) own=${argument#*=} ;;
        --param-sark=*) other=${argument#*=} ;;
        --read-* | --report-* | --register* | --reserve | --preempt*) action=$argument ;;
    esac
done
set_key() { echo "$1" > new && mv new key && touch own; }
case $action in --read-* | --report-*) ;; *) echo "$action" >> log ;; esac
case $action in
    --read-reservation)
        if key=$(cat key); then printf 'Key=%s\ntype: Write Exclusive\n' "$key"; else echo there is NO reservation held; fi ;;
    --report-capabilities) echo '(PTPL_A): 1' ;;
    --register-ignore) touch registered; [ ! -e own ] || set_key "$other" ;;
    --reserve) if [ -e registered ] && { [ ! -e key ] || [ -e own ]; }; then set_key "$own"; else exit 24; fi ;;
    --preempt-abort) if [ "$(cat key)" = "$other" ]; then set_key "$own"; else exit 24; fi ;;
    *) exit 5 ;;
esac
