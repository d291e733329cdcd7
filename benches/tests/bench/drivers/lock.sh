#!/bin/sh
# A driver that starts redis-cli for each request. Its keys do not contain the names of its locks.
# The first argument chooses a flaw, and the second one only marks its processes.
flaw=$1 url=$3 lease=$4 owner=$$ renewals=
if [ "$flaw" = shares-its-owner ]; then owner=locked; fi
call() { redis-cli -u "$url" "$@"; }
take() {
    case $flaw in
        refuses) false ;;
        bypasses) true ;;
        excludes-nobody) call SET "$key" "$owner" PX "$lease" >&2 ;;
        waits)
            replicas=$(call INFO replication | grep -c '^slave')
            replies=$(printf '%s\n' "SET '$key' $owner NX PX $lease" "WAIT $replicas 500" | call | xargs)
            if [ "$replicas,$replies" = "1,OK 0" ]; then call DEL "$key" >&2; fi
            [ "$replies" = "OK $replicas" ]
            ;;
        waits-for-two)
            printf '%s\n' "SET '$key' $owner NX PX $lease" "WAIT 2 0" | call | xargs | grep -qx 'OK [2-9]'
            ;;
        waits-too-early) call WAIT 1 0 >&2 && [ "$(call SET "$key" "$owner" NX PX "$lease")" = OK ] ;;
        # Only a crash after the third request leaves a lock without a ttl.
        expires-late)
            [ "$(call EXISTS "$key")$(call EXISTS "$key")" = 00 ] && [ "$(call SETNX "$key" "$owner")" = 1 ] &&
                call PEXPIRE "$key" "$lease" >&2
            ;;
        checks-then-sets) [ "$(call EXISTS "$key")" = 0 ] && call SET "$key" "$owner" PX "$lease" >&2 ;;
        # The next client gives its own lease to a lock without a ttl.
        repairs)
            taken=$(call SETNX "$key" "$owner")
            if [ "$(call PTTL "$key")" = -1 ]; then call PEXPIRE "$key" "$lease" >&2; fi
            [ "$taken" = 1 ]
            ;;
        renews-when-refused)
            taken=$(call SET "$key" "$owner" NX PX "$lease")
            call PEXPIRE "$key" "$lease" >&2 && [ "$taken" = OK ]
            ;;
        expires-early) [ "$(call SET "$key" "$owner" NX PX 3900)" = OK ] ;;
        speaks-json)
            bash -c 'exec 3<>"/dev/tcp/127.0.0.1/$0"; echo "POST /v3/kv/txn HTTP/1.1 " >&3; cat <&3' "${url##*:}" >&2
            ;;
        waits-for-its-store)
            until reply=$(call SET "$key" "$owner" NX PX "$lease"); do sleep 1; done
            [ "$reply" = OK ]
            ;;
        fails-open) take_or_fail_open ;;
        takes-any-reply) [ -n "$(call SET "$key" "$owner" NX PX "$lease")" ] ;;
        # The entry has no ttl. Its value is its expiry time.
        takes-over)
            now=$(date +%s%3N) && owner=$((now + lease)) && expiry=$(call GET "$key")
            if [ -n "$expiry" ] && [ "$expiry" -lt "$now" ]; then call DEL "$key" >&2; fi
            [ "$(call SETNX "$key" "$owner")" = 1 ]
            ;;
        reenters) [ "$(call SET "$key" "$owner" NX PX "$lease")" = OK ] || [ "$(call GET "$key")" = "$owner" ] ;;
        never-expires) [ "$(call SETNX "$key" "$owner")" = 1 ] ;;
        *) [ "$(call SET "$key" "$owner" NX PX "$lease")" = OK ] ;;
    esac
}

# It ends at an error of the server, which must not hide its answer to an error of the connection.
take_or_fail_open() {
    reply=$(call SET "$key" "$owner" NX PX "$lease") || return 0
    case $reply in OK) ;; "") false ;; *) exit 3 ;; esac
}

renew() {
    pause=$((lease / 4))
    if [ "$flaw" = renews-too-late ]; then pause=$((lease * 7 / 4)); fi
    while sleep "${pause}e-3"; do
        case $flaw in
            checks-then-renews) [ "$(call GET "$key")" = "$owner" ] && call PEXPIRE "$key" "$lease" ;;
            renews-upwards) call EVAL "$UPWARDS" 1 "$key" "$lease" ;;
            renews-when-refused | renews-on*) call EVAL "$IF_OWN" 1 "$key" "$owner" "$lease" ;;
            # One call of a library may connect again, and send several requests before it reports an error.
            renews-until-an-error*)
                [ -z "$(yes "EVAL \"$IF_OWN\" 1 '$key' $owner $lease" | head -n 4 | call)" ] || return 0
                ;;
            renews-in-seconds) call EXPIRE "$key" "$lease" ;;
            renews-by-set | renews-for-ever | renews-too-late) call SET "$key" "$owner" PX "$lease" ;;
        esac
    done
}
IF_OWN="if redis.call('GET', KEYS[1]) == ARGV[1] then redis.call('PEXPIRE', KEYS[1], ARGV[2]) end"
UPWARDS="redis.call('PEXPIRE', KEYS[1], math.max(ARGV[1], redis.call('PTTL', KEYS[1])))"

stop_renewals() {
    kill "$renewals"
    # As if one thread renewed all locks.
    if [ "$flaw" = renews-until-an-error-for-good ] && wait "$renewals"; then flaw=; fi
    renewals=
}

granted() {
    case $flaw in *renews*) renew >&2 & renewals=$! ;; esac
    echo ok
}

# This child would outlive the driver.
sh -c 'sleep 600; :' "$2" >&2 &
echo ready
while read -r command name; do
    key=$(echo "$name" | cksum)
    if [ "$flaw" = renews-for-ever ]; then renewals=; fi
    if [ "$command" = release ] && [ -n "$renewals" ]; then stop_renewals; fi
    case $flaw,$command,$name in
        dies,* | dies-in-a-fault,*,S07*) printf '<b>\033[2Jgone\n' >&2 && exit 3 ;;
        chats,*) echo "locking $name" ;;
        hangs,* | hangs-in-S18,*,S18*) wait ;;
        dies-in-S28,try,S28*) exit 3 ;;
        fails-open-in-acquire,acquire,*) until take_or_fail_open; do sleep 0.1; done && granted ;;
        keeps-a-margin,release,*) if [ "$lease" -gt 3000 ]; then call DEL "$key" >&2; fi && echo ok ;;
        careless,token,*) echo 1 ;;
        forgets-its-loss,held,S59*) echo "${second_answer:-lost}" && second_answer=ok ;;
        careless,held,* | forgets-its-loss,held,* | *-and-says-held,held,*) echo ok ;;
        careless,acquire,*) until take; do sleep $((lease / 1000)); done && granted ;;
        *,try,*) if take; then granted; else echo busy; fi ;;
        *,acquire,*) until take; do sleep 0.1; done && granted ;;
        *,release,*) if [ "$(call GET "$key")" = "$owner" ]; then call DEL "$key" >&2 && echo ok; else echo lost; fi ;;
        *) echo error unknown command ;;
    esac
done
