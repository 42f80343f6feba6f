-- Roots: which directory or bucket the fleet means by each name. See docs/how-to/sharing-files.md.
--
-- For example, two workers have `data=/srv/data`, each on its own disk. A job could write a file on one, and the next job would not find it
-- on the other. So each root contains an identity, which its workers report, and we record the first. A worker that reports another one
-- leaves the jobs of that root in the backlog, where it picks no job that needs a root that it lacks.

create table gaia.root (
    name text primary key,
    -- Null while no worker has reported one: the root is local, it is read-only and has no identity, or nobody could read it yet.
    identity text,
    -- Where the worker that reported the identity has the root, for people. Another machine can mount it elsewhere.
    location text not null,
    -- What its storage cannot do, such as 'append'. Jobs that need one of these are refused when they are sent.
    unsupported text[] not null,
    -- Whether a worker writes results there if their jobs name no path.
    is_default boolean not null,
    -- Whether a worker has had it without `:ro`. Workers that can only read it then leave the jobs that write to the others.
    is_writable boolean not null,
    since timestamptz not null default now(),
    -- When a worker last began to remove the unfinished writes of ended jobs. Workers take turns, so their number does not matter.
    swept_at timestamptz not null default '-infinity'
);
