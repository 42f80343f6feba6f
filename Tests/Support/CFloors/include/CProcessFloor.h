/// Starts programs in plain C. The benchmarks compare the process handler with it.
#ifndef CPROCESSFLOOR_H
#define CPROCESSFLOOR_H

#ifdef __cplusplus
extern "C" {
#endif

/// Starts `program` `count` times with posix_spawn, without arguments, with output to /dev/null, and then waits for all of them.
/// Returns seconds, or -1 and errno.
double gaia_process_floor(const char *_Nonnull program, int count);

#ifdef __cplusplus
}
#endif

#endif
