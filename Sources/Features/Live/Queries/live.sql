-- The origin of the stream of live events.

-- name: origin :optional
-- returns: StreamOrigin
select base, witness_offset, witness from gaia.live_stream;

-- name: originSet :count
-- null: @known
-- Changes nothing if another process has replaced the witness @known meanwhile.
insert into gaia.live_stream (base, witness_offset, witness) values (@base, @witness_offset, @witness)
on conflict (is_only) do update set base = excluded.base, witness_offset = excluded.witness_offset, witness = excluded.witness
where live_stream.witness = @known::text;
