#include <libxml/parser.h>
#include <libxml/pattern.h>

static inline void clibxml_ignore(void *context, const char *format, ...) {}

/* libxml2 prints errors of encodings to stderr, besides returning them. This turns that off for the calling thread. */
static inline void clibxml_silence(void) { xmlSetGenericErrorFunc(NULL, clibxml_ignore); }
