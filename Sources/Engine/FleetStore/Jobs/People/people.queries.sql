-- Finds erased people in jobs that are not in the ledger.

-- name: eraseScreen :many
-- null: @subjects[], rest
-- Checks each given job for erased people. If the job names any, `rest` is its payload without them, or null if the job is only for them.
with screened as materialized (
    select position, payload, gaia.without_erased(type, subject, payload) as rest
    from unnest(@types::text[], @subjects::text[], @payloads::text[]) with ordinality as given (type, subject, payload, position)
)
select rest is distinct from payload as names_erased, nullif(rest, payload) as rest from screened order by position;
