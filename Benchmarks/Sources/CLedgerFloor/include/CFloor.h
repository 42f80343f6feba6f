/// The speed of the broker and the database with a plain loop in C and the same client libraries. The benchmarks compare the
/// workers with it. It has no handlers, retries or leases, and an error ends it.
///
/// All functions block.
#ifndef GAIA_CFLOOR_H
#define GAIA_CFLOOR_H

#ifdef __cplusplus
extern "C" {
#endif

/// Versions of the libraries.
const char *_Nonnull gaia_floor_librabbitmq(void);
const char *_Nonnull gaia_floor_libpq(void);

struct gaia_floor_broker {
    const char *_Nonnull host;
    int port;
    const char *_Nonnull virtual_host;
    const char *_Nonnull user;
    const char *_Nonnull password;
};

/// The two statements of a job. `claim` takes keys (text[]) and returns the columns `key` and `token` for each claimed job.
/// `complete` takes keys (text[]) and their tokens (int8[]) and returns a row for each completed job. The fleet's `claim` instead
/// returns one row with `keys`, `token` and `places`, and its `complete` takes these three and returns one array.
struct gaia_floor_ledger {
    const char *_Nonnull connection;  // for PQconnectdb
    const char *_Nonnull claim;
    const char *_Nonnull complete;
};

/// Publishes `count` persistent messages of `bytes` bytes to a queue, with the ids `prefix`0, `prefix`1, …. At most `window` of
/// them are unconfirmed at any time.
///
/// All these functions return NULL on success. Otherwise they return an error message, which the caller must free.
char *_Nullable gaia_floor_publish(
    const struct gaia_floor_broker *_Nonnull broker, const char *_Nonnull queue, const char *_Nonnull prefix, long count,
    int bytes, int window, double *_Nonnull seconds);

/// Consumes `count` messages from a queue and acknowledges them in batches of `batch`.
char *_Nullable gaia_floor_consume(
    const struct gaia_floor_broker *_Nonnull broker, const char *_Nonnull queue, long count, int prefetch, int batch,
    double *_Nonnull seconds);

/// Claims and completes `count` jobs, with `batch` jobs in a statement. Each statement is a transaction.
char *_Nullable gaia_floor_settle(
    const struct gaia_floor_ledger *_Nonnull ledger, const char *_Nonnull prefix, long count, int batch,
    double *_Nonnull seconds);

/// The name of a thread while it runs `gaia_floor_loop`.
#define GAIA_FLOOR_THREAD "floor-loop"

/// Consumes messages in batches of at most `batch`. Claims and completes them, publishes a result of `bytes` bytes for each to
/// `exchange`, waits for the confirms, and acknowledges the messages. Ends when no message has arrived for `idle` seconds.
///
/// - Parameters:
///   - count: receives the number of messages.
///   - seconds: receives the time from the first message to the last acknowledgement.
char *_Nullable gaia_floor_loop(
    const struct gaia_floor_broker *_Nonnull broker, const struct gaia_floor_ledger *_Nonnull ledger,
    const char *_Nonnull queue, const char *_Nonnull exchange, const char *_Nonnull routing_key, int bytes, int batch,
    double idle, long *_Nonnull count, double *_Nonnull seconds);

#ifdef __cplusplus
}
#endif
#endif
