#!/bin/bash
# A pull worker for the subsystem demo. It needs curl 7.84, jq, GAIA_URL and GAIA_TOKEN; see docs/reference/pull-workers.md.
set -euo pipefail
url=${GAIA_URL:?}/v1/workers token=${GAIA_TOKEN:?}
types='[{"name": "demo.greet.v1"}]' # It gets no other jobs.

# Your code: reads a job, prints JSON. Nothing interrupts it. A long job must send progress, and stop if the response says so.
handle() { jq '{greeting: "Hello, \(.payload.name)!"}'; }

post() { # PATH BODY. Repeats a request until the fleet answers, and not a proxy. A lost lease or job is not an error.
    until reply=$(curl -sS -m 10 -w '\n%header{x-gaia-fleet} %{http_code}' -H @<(echo "Authorization: Bearer $token") \
        --json @- "$url$1" <<<"$2") && [[ $reply == *[0-9]\ [24]?? && $reply != *429 ]]; do sleep 1; done
    if [[ $reply == *2?? || ($1 && $reply == *40[49]) ]]; then head -n -1 <<<"$reply"; else echo "$reply" >&2; return 1; fi
}
send() { post "/$(jq .worker <<<"$me")/$1" "$(jq '{epoch} + input' <<<"$me ${2:-null}")"; } # VERB [MEMBERS]
register() { post "" "{\"name\": \"shell-$HOSTNAME-$$\", \"host\": \"$HOSTNAME\", \"types\": $types, \"previous\": $1}"; }
# Renews the lease until its input closes, so it cannot outlive this script. After a timeout, the status of read is above 128.
heartbeats() { while read -rt "$(jq '.heartbeat_ms / 1000' <<<"$me")" || (($? > 128)); do send renew >/dev/null; done; }

me=$(register null)
while true; do
    status=$(send renew | jq -r '.code // .status')
    case $status in
        draining) break ;;
        stale_epoch | unknown_worker) me=$(register "$(jq .worker <<<"$me")") ;;
    esac
    job=$(send 'claim?wait=5' "{\"request\": \"$$-$RANDOM-$RANDOM\"}" | jq '.jobs[0] // empty')
    [[ $job ]] || continue
    exec 3> >(heartbeats)
    if output=$(exec 3>&-; handle <<<"$job"); then
        send complete "$(jq '{jobs: [{id, token, output: input}]}' <<<"$job ${output:-null}")"
    else # Leave out "kind" if another attempt can help.
        send fail "$(jq '{jobs: [{id, token, kind: "permanent", message: "the handler has failed"}]}' <<<"$job")"
    fi
    exec 3>&-
done
send leave
