-- The cookies and storage that browser scripts have saved. See docs/reference/jobs/browser.md.
create table gaia.browser_sign_in (
    name text primary key,
    origins text[] not null,
    saved_at timestamptz not null default now(),
    expires_at timestamptz not null,
    -- A secret: whoever has it is signed in at the origins.
    content bytea not null
);

-- The role for reading can select from every table. It gets no rows of this one, because it cannot write them.
alter table gaia.browser_sign_in enable row level security;
create policy only_writers on gaia.browser_sign_in using (has_table_privilege('gaia.browser_sign_in'::regclass, 'insert'));
