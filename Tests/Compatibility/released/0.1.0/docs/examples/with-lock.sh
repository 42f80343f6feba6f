#!/usr/bin/env bash
# Runs a command while holding one of the fleet's locks. Needs only psql.
#
#     with-lock.sh NAME COMMAND [ARGS]      GAIA_DATABASE_URL says where the database is
#
# The command gets its fencing token in GAIA_LOCK_TOKEN, and is killed if the lock is lost. The exit status is that of the
# command, or 75 if the lock was not available within a minute.
set -euo pipefail

name=$1
shift

# Runs the statement on its input. Tries again for a few seconds while another transaction keeps the name busy (55P03).
ask() {
    local statement answer tries=0
    statement=$(cat)
    until answer=$(psql "$GAIA_DATABASE_URL" --no-psqlrc --quiet --tuples-only --no-align -v ON_ERROR_STOP=1 \
        -v VERBOSITY=verbose -v name="$name" "$@" <<<"$statement" 2>&1); do
        [[ $answer == *55P03* ]] && ((++tries < 25)) || { echo "$answer" >&2; return 1; }
    done
    echo "${answer##*$'\n'}" # Warnings come first.
}

# Joins the queue. The number becomes the token.
number=$(ask -v holder="$(hostname) $$" <<'SQL'
select gaia.lock_queue(:'name', :'holder', interval '30 seconds', interval '1 minute');
SQL
)
trap 'ask -v number="$number" <<<"select gaia.lock_release(:'\''name'\'', :number);" >/dev/null' EXIT
until held=$(ask -v number="$number" <<<"select gaia.lock_poll(:'name', :number);" 2>/dev/null) && [[ $held == t ]]; do
    [[ ${held-} == f ]] || exit 75
    sleep 0.5
done

GAIA_LOCK_TOKEN=$number "$@" &
command=$!
# Renews every third of the lease, so that one renewal can fail.
while sleep 10; do
    renewed=$(ask -v number="$number" <<<"select gaia.lock_renew(:'name', :number, interval '30 seconds');") || true
    [[ $renewed == t ]] || kill "$command"
done >/dev/null 2>&1 &
renewal=$!
status=0
wait "$command" || status=$?
kill "$renewal"
exit "$status"
