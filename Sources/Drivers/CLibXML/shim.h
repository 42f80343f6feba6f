#include <libxml/xmlversion.h>
/* Otherwise the next header includes the system's ICU, whose types clash with those of Foundation's own ICU. It only hides the last
   two members of xmlCharEncodingHandler. */
#undef LIBXML_ICU_ENABLED
#include <libxml/parser.h>
#include <libxml/pattern.h>

static inline void clibxml_ignore(void *context, const char *format, ...) {}

/* libxml2 prints errors of encodings to stderr, besides returning them. This turns that off for the calling thread. */
static inline void clibxml_silence(void) { xmlSetGenericErrorFunc(NULL, clibxml_ignore); }
