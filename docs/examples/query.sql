-- A DuckDB query over Parquet in S3. `weir run` gives DuckDB its endpoint, and a second run reads from the cache:
--
--     weir run -- duckdb -c '.read query.sql'

LOAD httpfs;  -- after `INSTALL httpfs`, once

SELECT sum(n) AS total
FROM 's3://data/table.parquet';
