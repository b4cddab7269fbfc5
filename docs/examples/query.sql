-- A DuckDB query over Parquet in S3. Under `weir run`, a second run reads from the cache:
--
--     weir run -- duckdb -c '.read query.sql'
-- By default the origin confirms each range. For tables that never change, add --immutable s3://BUCKET/TABLE to `weir run`.
--
-- For a store other than AWS, set DUCKDB_S3_ENDPOINT as you would without Weir.

LOAD httpfs;  -- after `INSTALL httpfs`, once
SET ca_cert_file = getenv('SSL_CERT_FILE');  -- DuckDB does not read this variable by itself

SELECT sum(n) AS total
FROM 's3://data/table.parquet';
