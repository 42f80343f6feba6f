/// A PostgreSQL client on top of libpq, for programs that run many tasks over few connections.
///
/// Every wait has a deadline, every queue has a limit, and every error says whether the work may have been applied.
///
///      tasks                                     IO thread (one per pool)                      server
///      ─────                                     ────────────────────────                      ──────
///      execute, pipeline ─ encode ─▶ inbox ─▶ waiter queue ─▶ a free connection ─ pipeline ─▶ backend
///                                                                 │  prepare (first time), execute …, sync
///      rows, decoded lazily ◀──────── one continuation ◀── results, matched by ``ExpectedResults``
///
///      withTransaction ─▶ lease of one connection ─▶ BEGIN + first statement … COMMIT ─▶ released if clean
///      cancelled task  ─▶ inbox ─▶ a thread for PQcancel ───────────────────────────────────▶ postmaster
///      connecting      ─▶ a thread for each attempt (a name lookup blocks), then handed over
///
/// A unit is one statement, or a pipeline of statements, that ends in one sync. It needs one hop to the IO thread and one
/// continuation back, however many rows it returns. The caller's task encodes parameters and decodes rows. If a unit fails, the
/// others are not affected.
///
/// | type | use |
/// |---|---|
/// | ``PostgresPool`` | statements and transactions of many tasks |
/// | ``PostgresListener`` | notifications; it reconnects automatically |
/// | ``PostgresDedicated`` | one connection that must not be replaced silently, for session advisory locks |
///
/// Each connection finds out whether it leads to a pooler, such as PgBouncer. Then a pool keeps nothing on the server between two
/// transactions, and the other two types refuse the connection.
///
/// ``PostgresError/Kind`` says what a lost connection means. If the server does not answer at all (stopped, or cut off from the
/// network), the connection is closed. That happens when a unit has had no answer for the statement timeout plus
/// ``PostgresConfiguration/answerMargin``.
package enum PostgresClient {}
