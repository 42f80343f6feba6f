/* Digests and signatures by OpenSSL's libcrypto. It has no CRC-32, so that comes from zlib. */
#include <openssl/err.h>
#include <openssl/hmac.h>
#include <openssl/x509.h>
#include <zlib.h>
