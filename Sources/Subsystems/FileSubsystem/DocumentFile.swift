import FleetModel
import RootedFiles
import Roots
import SubsystemKit

/// An open document, which the parse threads read.
struct DocumentFile: Sendable {
    let source: FileSource
    /// Where the reading begins.
    let offset: Int64

    var bytes: Int64 { source.bytes }
}

extension FileSource {
    /// A directory lets others write to a file while we parse it. Then we may have read parts of two versions.
    func checkUnchanged() async throws {
        guard status.onDisk != nil, try await hasChanged() else { return }
        throw FileError(.busy, "\(path)", "changed while it was being parsed")
    }
}

extension FileAccess {
    func document(_ path: RootedPath, from offset: Int64 = 0, _ context: JobContext) async throws -> DocumentFile {
        let source = try await roots.files(for: context).open(path)
        if source.bytes > settings.documentBytesMax {
            throw FileError(
                .tooLarge, "\(path)",
                "has \(source.bytes) bytes; the limit for documents is \(settings.documentBytesMax)")
        }
        return DocumentFile(source: source, offset: offset)
    }

    /// Feeds a document to a reader, in steps, so that other documents are parsed in between.
    ///
    /// - Returns: whether the reader stopped before the end.
    func feed(
        _ document: DocumentFile, _ context: JobContext,
        _ feed: @escaping @Sendable (UnsafeRawBufferPointer) throws -> Bool
    ) async throws -> Bool {
        let offset = StepState(document.offset)
        return try await document.source.scan(from: document.offset, on: parseThreads) { piece in
            offset.use { offset in
                let before = offset
                offset += Int64(piece.count)
                if before >> 20 != offset >> 20 {
                    context.progress(Double(offset) / Double(max(offset, document.bytes)))
                }
            }
            return try feed(piece)
        }
    }
}
