import CurlClient
import Outbound

/// Looks for the secrets of a call in its response's body, while that arrives.
///
/// A job that sets `Accept-Encoding` gets the body compressed. So we also search a decompressed copy. If we cannot make one, the body
/// counts as having a secret.
struct BodySearch {
    private var search: SecretSearch
    private var copySearch: SecretSearch
    private var decompression: Decompression?
    private var isUnreadable = false
    /// How many more decompressed bytes are searched.
    private var bytesLeft: Int

    /// - Parameter coding: nil unless the pieces are compressed.
    init(for secrets: UsedSecrets, coding: Decompression.Coding?, bytesMax: Int) {
        (search, copySearch, bytesLeft) = (SecretSearch(for: secrets), SecretSearch(for: secrets), bytesMax)
        guard let coding, !secrets.isEmpty else { return }
        decompression = Decompression(coding)
        isUnreadable = decompression == nil
    }

    var mustWithhold: Bool { isUnreadable || search.hasFound || copySearch.hasFound }

    mutating func take(_ piece: [UInt8]) {
        search.take(piece)
        if mustWithhold { return }
        decompression?.add(piece)
        do throws(CurlError) {
            while !mustWithhold, let plain = try decompression?.next() {
                copySearch.take(plain)
                bytesLeft -= plain.count
                isUnreadable = bytesLeft < 0
            }
        } catch {
            isUnreadable = true
        }
    }
}
