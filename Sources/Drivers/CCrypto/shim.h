/* Digests by OpenSSL's libcrypto. It has no CRC-32, so that comes from zlib. */
#include <openssl/hmac.h>
#include <zlib.h>
