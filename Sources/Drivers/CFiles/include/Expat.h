/// Expat for untrusted documents. Memory is limited. Entities, references to other files, and long document types are rejected.
#ifndef CEXPAT_H
#define CEXPAT_H

#include <stdbool.h>
#include <stddef.h>

#ifdef __cplusplus
extern "C" {
#endif

/// Called for each part of a document. Strings are UTF-8 and valid only during the call. Attributes are names and values in turn,
/// and end with NULL.
struct gaia_xml_handlers {
    void (*_Nonnull start)(
        void *_Nonnull user, const char *_Nonnull name, const char *_Nullable const *_Nonnull attributes);
    void (*_Nonnull end)(void *_Nonnull user, const char *_Nonnull name);
    void (*_Nonnull text)(void *_Nonnull user, const char *_Nonnull bytes, size_t count);
    /// A comment or a processing instruction.
    void (*_Nonnull other)(void *_Nonnull user);
};

/// Why parsing stopped.
enum gaia_xml_flaw {
    GAIA_XML_OK,
    GAIA_XML_STOPPED,    // by a handler
    GAIA_XML_MALFORMED,  // gaia_xml_error says how
    GAIA_XML_ENTITY,     // it declares an entity, or uses one that it does not declare
    GAIA_XML_DOCTYPE,    // its document type declaration is too long
    GAIA_XML_MEMORY,     // it needs more memory than allowed, for names or for one long tag
};

struct gaia_xml;

/// Returns NULL if there is not enough memory. `user` is passed to the handlers.
struct gaia_xml *_Nullable gaia_xml_open(
    struct gaia_xml_handlers handlers, void *_Nonnull user, size_t memory_bytes_max, size_t doctype_bytes_max);

/// Parses the next piece. Do not call it again after any result but GAIA_XML_OK. Not thread-safe.
enum gaia_xml_flaw gaia_xml_feed(
    struct gaia_xml *_Nonnull xml, const void *_Nullable bytes, size_t count, bool is_last);

/// For handlers: no further handler is called, and gaia_xml_feed returns GAIA_XML_STOPPED.
void gaia_xml_stop(struct gaia_xml *_Nonnull xml);

/// Expat's error message for a malformed document, and the line of the error, from 1.
const char *_Nonnull gaia_xml_error(struct gaia_xml *_Nonnull xml);
size_t gaia_xml_line(struct gaia_xml *_Nonnull xml);

void gaia_xml_close(struct gaia_xml *_Nonnull xml);

#ifdef __cplusplus
}
#endif

#endif
