# The settings of `gaia worker` for the export. GAIA_FILE_ROOTS says where the root `data` is: in a directory, or in a bucket.
# GAIA_BROWSER_SIGN_IN_KEY has the key with which the sign-in is encrypted.

worker:
  credentials:
    shop-password: {kind: password, env: GAIA_SECRET_SHOP_PASSWORD, hosts: ["http://127.0.0.1:8765"]}
    shop-webhook: {kind: webhook, env: GAIA_SECRET_SHOP_WEBHOOK, hosts: ["http://127.0.0.1:8765"]}
    shop-api:
      kind: oauth2
      token_url: http://127.0.0.1:8765/o/token/
      client: fleet
      env: GAIA_SECRET_SHOP_CLIENT
      scope: read write
      hosts: ["http://127.0.0.1:8765"]

# Jobs can reach only public addresses, and these.
browser: {allow: [127.0.0.1]}
network: {allow: [127.0.0.1]}
api:
  allow: [127.0.0.1]
  # The shop executes each Idempotency-Key once, so an interrupted POST can be sent again.
  idempotent_hosts: ["127.0.0.1:8765"]

process:
  commands:
    # Draws the first page of a PDF.
    cover:
      run: [/bin/sh, -ec, 'pdftoppm -png -singlefile -scale-to 600 "$1" >"$2"', sh, "{pdf}", "{png}"]
      values: {pdf: input, png: output}
      write: [data]
    # Commits the orders and the catalogue's checksum, and writes the repository as one file.
    archive:
      run:
        - /bin/sh
        - -ec
        - |
          git config --global user.name Fleet
          git config --global user.email fleet@example.org
          git init --quiet --initial-branch main "$HOME/archive"
          cp "$1" "$HOME/archive/orders.csv"
          sha256sum <"$2" >"$HOME/archive/catalogue.sha256"
          git -C "$HOME/archive" add .
          git -C "$HOME/archive" commit --message 'Export the orders'
          git -C "$HOME/archive" bundle create --quiet "$3" HEAD main
        - sh
        - "{orders}"
        - "{catalogue}"
        - "{bundle}"
      values: {orders: input, catalogue: input, bundle: output}
      write: [data]
