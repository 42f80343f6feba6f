-- Which stream the offsets of live events belong to: see StreamOrigin.swift. It has one row.
create table gaia.live_stream (
    is_only boolean primary key default true check (is_only),
    -- Clients get the broker's offsets plus this number.
    base bigint not null,
    -- A message that only this stream has: the broker's offset, and its body.
    witness_offset bigint not null,
    witness text not null
);
