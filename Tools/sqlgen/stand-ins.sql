-- Stand-ins for what some statements use but Debian's PostgreSQL lacks. They only let PostgreSQL describe these statements, and never run.

-- pgvector
create domain vector as real[];
create function stand_in_distance(vector, vector) returns float8 language sql return 0;
create operator <#> (function = stand_in_distance, leftarg = vector, rightarg = vector);
create function stand_in_distance(bit, bit) returns float8 language sql return 0;
create operator <~> (function = stand_in_distance, leftarg = bit, rightarg = bit);
