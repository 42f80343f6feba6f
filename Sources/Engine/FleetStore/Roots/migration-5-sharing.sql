-- Workers prove that they share a root, and report their credentials, commands and keys.

alter table gaia.root add keeper text, add term text, add answered text[] not null default '{}';
alter table gaia.worker add resources jsonb;
create table gaia.resource (name text primary key, identity text not null);
